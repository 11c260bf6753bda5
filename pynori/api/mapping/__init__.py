"""Converts the objects of users' classes to JSON and back. `api/models.py` puts these modules together.

`shapes` describes the fields of a class, `dumpers` and `loaders` write and read values, and `survival` checks that a
value is read back unchanged. `merging`, `origins`, `pairing`, `reading_back` and `upgrades` let an update change only a
part of the stored JSON.
"""
