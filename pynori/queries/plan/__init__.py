"""Plans a query: decides how its documents are found, and which fields an automatic index must have for it."""
