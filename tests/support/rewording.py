"""Checks that nothing but a sentence changes when that sentence is reworded."""

from unittest.mock import patch

from edgek.api.remedies.steps import Step
from edgek.controllers.settled import WARNING, Explanation
from edgek.status.behaviours.registry import summary
from edgek.status.words.translate import message_of

SENTENCES = {Step: ("sentence", "after", "condition"), Explanation: ("happened", "now")}


def _reworded(cls):
    """While it is applied, every new value of the class has other words."""
    init = cls.__init__

    def with_other_words(self, *args, **kwargs):
        init(self, *args, **kwargs)
        for name in SENTENCES[cls]:
            if getattr(self, name):
                object.__setattr__(self, name, "other words; or, `these` ones")

    return patch.object(cls, "__init__", with_other_words)


def _all_but_sentences(snapshot, now):
    for cause in summary(snapshot, now).causes:
        message = message_of(cause, snapshot, now) or {}
        kept = [message.get(key) for key in ("projects", "service", "log", "command", "action")]
        steps = [(step["command"], step["host"]) for step in message.get("steps", ())]
        # A warning's id is made from its `remedy`, which a test compares with the release's.
        own_id = cause.state != WARNING and cause.id
        yield own_id, cause.key, cause.source, cause.state, cause.affects, kept, steps


def assert_only_sentences_change(snapshot, now):
    before = list(_all_but_sentences(snapshot, now))
    with _reworded(Step), _reworded(Explanation):
        after = list(_all_but_sentences(snapshot, now))
    assert after == before, (before, after)
