"""Pure functions that decide which node a pod runs on, and why.

    demand       pod requests and free node capacity
    affinity     node selectors and node affinity
    refusal      the codes of the reasons to reject a node
    topology     pod affinity, anti-affinity and topology spread
    filters      whether a node can run a pod
    images       image locality
    siblings     pods of the same workload on a node
    scores       ranking of the feasible nodes
    preemption   choice of lower-priority pods to evict
    ownership    which node reconciles a workload

`controllers/scheduler/controller.py` uses them to bind pods, and `edgek why` to explain the result.
"""
