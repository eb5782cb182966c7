"""A manifest for tests of folders that pods can write."""


def mounting_pod(folder, *, read_only=False):
    return f"""
apiVersion: v1
kind: Pod
metadata: {{name: writer}}
spec:
  containers:
  - name: app
    image: app
    volumeMounts: [{{name: files, mountPath: /files, readOnly: {str(read_only).lower()}}}]
  volumes: [{{name: files, hostPath: {{path: {folder}}}}}]
"""
