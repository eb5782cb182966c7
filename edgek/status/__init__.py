"""What edgek says about objects: whether they have settled, why not, and what to do. And to whom.

behaviours/     each kind's verdict, columns and description
explain/        the causes and remedies that verdicts share, `why`, and dry runs
words/          makes a cause's message from its sentences and steps
reports/        the answers about projects, failovers, starts and newer images
settledness/    records the transitions that verdicts remember, and follows the cluster's verdict
printers/       tables and `describe`
notifications/  when a Notifier sends a message, and the sending

It may import `projects` and the packages below that.
"""
