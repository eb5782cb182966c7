"""Runs the pods that are bound to this node, as the kubelet does in Kubernetes.

`manager` starts one `worker` for each pod. A worker compares the pod with its containers, asks the
pure `plan` what to do, carries that out through `actions` and `lifecycle`, and publishes the
`status`. The worker and its helpers share a `state.PodState`. Other packages use `interface.Pods`.

It may import `storage` and the packages below that.
"""
