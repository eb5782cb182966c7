"""The `edgek` command. A verb parses its arguments, calls a procedure or the client, and prints.

Start-up time matters, so a verb's module is imported only when the verb runs, and it imports heavy
modules only where it needs them. The agent renders tables and descriptions. Everyday verbs never
import trio, attrs, lmdb or podman, and a test checks this.

It may import every other package. No other imports click.
"""
