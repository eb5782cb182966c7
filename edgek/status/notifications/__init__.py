"""Tells people each cause that keeps the cluster from settling, and when it is over.

record.py     what a Notifier has said, kept durably in the object
decision.py   what to send, when, and when to try again
receiver.py   the URLs and credentials from Secrets
updates.py    the news of updated images
messages.py   the text, and its form for each receiver
status.py     the controller of a Notifier's status
sending.py    one attempt to deliver a message or a heartbeat
mail.py       one SMTP session
task.py       runs the decision and the heartbeat of each Notifier
"""
