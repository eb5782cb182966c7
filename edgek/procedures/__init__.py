"""What a command does in several steps, over SSH or as root. It runs in the command's process.

A procedure makes a plan, which changes nothing and can be shown, and then runs it. It talks to a
person only through the `Console` that it is given.

It may import `client` and the packages below that.
"""
