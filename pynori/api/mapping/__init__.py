"""Objects as JSON and back: the fields of classes, the codec, the check that a value survives, and partial rewrites."""
