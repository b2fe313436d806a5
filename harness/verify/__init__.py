"""Every mode against every fault: the matrix and its test cases."""
