"""Writes and reads the files of a person's folder."""

from __future__ import annotations


def tree(top, files):
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    return top


def files(top):
    return {str(p.relative_to(top)): p.read_text() for p in top.rglob("*") if p.is_file()}
