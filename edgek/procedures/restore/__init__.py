"""Puts a project, or one of its files, back to a restore point in any store.

planning        finds the point, and returns the plan of the kind of restore that is needed
choice          the rules that choose a point by a time; it is pure
rewind          a project whose data is within reach
bring_back      a project that was deleted, or whose data is lost
one_file        one file or folder, while the project runs
own_files       how the Compose and env files differ from the point's
missing_images  what is said when an image of the point is gone
"""
