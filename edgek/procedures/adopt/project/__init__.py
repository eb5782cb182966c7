"""One project as Docker runs it: its files, variables and images, and the plan for it."""
