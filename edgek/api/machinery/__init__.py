"""What the kinds are built with: fields, rules, times and places in a file."""
