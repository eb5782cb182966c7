"""Records the transitions that the verdicts remember, and follows the cluster's verdict."""
