"""The headline benchmark: ordinary application work through each product's Python client.

`rows.py` defines the work in terms of `store.Client`, which each `with_*.py` implements for one product.
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "macro"))  # for `harness`
