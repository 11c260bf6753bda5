"""What Pynori's clients, nodes and folder holders must agree on to work together."""
