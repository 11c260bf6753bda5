"""What several micro-benchmarks use: a typical document, and native loops around the engine's C-level functions."""

import importlib.util
import random
import subprocess
import sys
import sysconfig
from pathlib import Path
from types import ModuleType

BENCH = Path(__file__).resolve().parent
EXT = BENCH.parent / "ext"


def order(rand: random.Random, lines: int) -> dict[str, object]:
    """An order of about 1 KB with three lines."""
    return {
        "Company": f"companies/{rand.randrange(100)}-A",
        "Employee": f"employees/{rand.randrange(10)}-A",
        "OrderedAt": "1996-07-04T00:00:00.0000000",
        "RequireAt": "1996-08-01T00:00:00.0000000",
        "ShippedAt": None if rand.random() < 0.2 else "1996-07-16T00:00:00.0000000",
        "ShipTo": {
            "Line1": rand.choice(["59 rue de l'Abbaye", "Luisenstr. 48", "Rua do Paço, 67"]),
            "Line2": None,
            "City": rand.choice(["Reims", "Münster", "Rio de Janeiro"]),
            "Region": None,
            "PostalCode": str(rand.randrange(10**5)),
            "Country": "France",
            "Location": {"Latitude": round(rand.uniform(-90, 90), 5), "Longitude": round(rand.uniform(-180, 180), 5)},
        },
        "ShipVia": "shippers/3-A",
        "Freight": round(rand.random() * 100, 2),
        "Lines": [
            {
                "Product": f"products/{rand.randrange(80)}-A",
                "ProductName": rand.choice(["Queso Cabrales", "Tofu", "Singaporean Hokkien Fried Mee"]),
                "PricePerUnit": rand.randrange(100),
                "Quantity": rand.randrange(50),
                "Discount": rand.choice([0, 0.05, 0.15]),
            }
            for _ in range(lines)
        ],
        "@metadata": {"@collection": "Orders", "@nested-object-types": {}},
    }


def native_loops(name: str, directory: Path) -> ModuleType:
    """A .pyx file of this folder, compiled against the engine's headers in place."""
    code, library = directory / f"{name}.c", directory / f"{name}.so"
    subprocess.run([sys.executable, "-m", "cython", "-3", "-I", EXT, BENCH / f"{name}.pyx", "-o", code], check=True)
    includes = f"-I{sysconfig.get_paths()['include']}", f"-I{EXT / 'pynori_core' / 'include'}"
    subprocess.run(["cc", "-O3", "-shared", "-fPIC", *includes, code, "-o", library], check=True)
    spec = importlib.util.spec_from_file_location(name, library)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
