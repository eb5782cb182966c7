"""The file drop keeps the manifests in a directory applied for as long as they are there.

    core.py      plans actions from the files and from what each applied before (pure)
    records.py   stores which objects each file applied (pure)
    reading.py   reads and parses one file
    projects.py  builds kustomizations and Compose projects
    listing.py   lists the directory and watches its symbolic links
    watching.py  turns inotify events into files to read
    commits.py   admits and writes one file in one transaction
    status.py    reports the state of each file (pure)
    task.py      runs the loop

An object is deleted only if a record shows that a file applied that very uid, and the file is
missing from a successful listing of the same directory.
"""
