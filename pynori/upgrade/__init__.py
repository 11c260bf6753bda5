"""What earlier releases have stored: readers of old formats, and the steps that bring files to the present ones.

Each module or folder here is named after the package whose stored data it knows, and belongs to that package's layer.
So `upgrade/cluster/` may import what `cluster` may, and `cluster` itself. This file imports nothing.
"""
