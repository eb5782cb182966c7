"""The verbs that check, print, convert and replace manifests."""
