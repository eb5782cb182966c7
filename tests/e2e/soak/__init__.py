"""The soak test's seeds, faults and accidents on light hosts."""
