"""The path of commands, reads and membership changes from their caller to the log and back.

`proposals` sends commands and `reads` sends read barriers, via `leader_route`. `administration` changes the
membership. `peer_calls` dispatches the messages of peers. `codec` encodes commands, and `machine_state` applies them.
"""
