"""The one runner. It takes the runs of any suite, and has the journal, the budget, retries and shrinking.

A *suite* is a source of scenarios. A *batch* is one execution of a suite, with a directory of its own. A *test
case* is one row of a batch's result: the runs that answer one question, such as one mode under one fault.
"""
