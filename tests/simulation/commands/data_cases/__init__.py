"""The cases of `test_data_questions.py`: a state of the data, and a command that meets it."""
