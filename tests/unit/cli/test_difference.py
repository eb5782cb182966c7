"""The difference between two values of a conflict."""

from edgek.cli.output.difference import lines


def test_only_the_fields_and_lines_that_differ_are_shown():
    old = {"same": 1, "pods": [{"image": "a:1"}], "file": "a\nb\nc"}
    new = {"same": 1, "pods": [{"image": "a:2"}], "file": "a\nb\n\x1b\nc"}
    shown = ['- pods[0].image: "a:1"', '+ pods[0].image: "a:2"', '+ file: "\\u001b"']
    assert list(lines(old, new)) == shown


def test_a_long_value_is_shown_from_where_it_differs():
    old, new = lines(*("x" * 500 + word + "x" * 500 for word in ("old", "new")))
    assert ("old" in old, "new" in new, len(new)) == (True, True, 102)


def test_hidden_values_leave_the_names_of_the_fields():
    assert list(lines({"k": "a"}, {"k": "b"}, hide_values=True)) == [
        "- k: (hidden)",
        "+ k: (hidden)",
    ]
