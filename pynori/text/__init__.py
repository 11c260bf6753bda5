"""Text analysis for full-text search: tokenizers, token filters, and the analyzers that combine them."""
