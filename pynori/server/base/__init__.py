"""What all other packages of the server use: parts, operations and checks of request bodies."""
