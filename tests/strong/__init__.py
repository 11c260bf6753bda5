"""A package, so that the servers which its tests share stop after the last of them."""
