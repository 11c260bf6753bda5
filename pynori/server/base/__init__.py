"""What the other packages of the server share: the interface of services, operations, and checks of request bodies."""
