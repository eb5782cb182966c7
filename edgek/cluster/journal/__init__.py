"""The journal of Events: what happened on each host in the last two weeks."""
