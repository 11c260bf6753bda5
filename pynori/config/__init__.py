"""Settings of a server: `load` finds them, `OPTIONS` is their table, `python -m pynori.config` prints their page."""

from pynori.config.kinds import SWITCH, Kind
from pynori.config.options import OPTIONS, Option, Settings
from pynori.config.sources import Loaded, load
from pynori.runtime.net.address import is_loopback

EXIT_BAD_SETTING = 78  # EX_CONFIG: service units do not start a server again that ends with it

__all__ = ["EXIT_BAD_SETTING", "OPTIONS", "SWITCH", "Kind", "Loaded", "Option", "Settings", "is_loopback", "load"]
