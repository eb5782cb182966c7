"""Whole answers about a claim's copies, as the oldest supported release gives them."""


def listed_copy(id_, **fields):
    """Return a usable copy on the node attic. Its id starts with its kind."""
    return {
        "id": id_, "kind": id_.partition("-")[0], "name": "pvc-1", "node": "attic", "time": None,
        "epoch": 1, "reachable": True, "problem": "", "taken": False, "origin": ["", 0],
        "cluster": "", "foreign": False, "standing": "Good", "losesSince": None, "lostWrites": [],
        "covered": False, **fields,
    }  # fmt: skip


def catalogue(items, **fields):
    return {
        "namespace": "default", "claim": "data", "exists": True, "items": items, "silent": [],
        "unread": [], "risk": "", "failedOverWith": [], **fields,
    }  # fmt: skip


def recovery(copy, **fields):
    return {
        "from": copy, "volume": "pvc-2", "changed": True, "kept": [], "risk": "", "majority": True,
        "folder": "", "elsewhere": [], "stalled": "", "note": "", **fields,
    }  # fmt: skip
