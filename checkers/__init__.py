"""Contains the checkers and their shared evidence. A checker analyzes a recorded run or a history."""
