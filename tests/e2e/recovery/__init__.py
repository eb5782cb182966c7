"""Projects that move or fail over between real hosts."""
