"""The built-in adapters. Each one starts a system under test, provides its clients and reports its state."""
