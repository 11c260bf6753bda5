"""Services, which live as long as the server does."""
