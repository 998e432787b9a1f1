"""The path of commands, reads and membership changes from their caller to the log and back.

`proposals` are commands and `reads` are barriers. Both take the `leader_route`. `administration` changes the
membership. `peer_calls` dispatches the messages of peers. `codec` encodes commands, and `machine_state` applies them.
"""
