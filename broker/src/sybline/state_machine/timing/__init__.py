"""The state machine's clocks, and the processing of its timers."""
