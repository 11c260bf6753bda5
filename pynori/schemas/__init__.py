"""JSON Schema: validates JSON text, in this process or in a child. It knows nothing about databases. See DESIGN.md."""
