"""Files and folders: durable changes to them, their encodings and compression, and the Studio's built files."""
