"""The three ways in which the transport can be run, as fields of `Settings`."""

MODES = {
    "no thread": {"network_threads": 0, "network_hand_over": "UnderLoad"},
    "two threads": {"network_threads": 2, "network_hand_over": "Always"},
    "rotating": {"network_threads": 2, "network_hand_over": "Rotating"},
}
