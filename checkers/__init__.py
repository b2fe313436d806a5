"""The checkers, which analyze a recorded run or a history, and the evidence that they share."""
