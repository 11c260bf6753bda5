"""The exit codes of all subcommands. Scripts rely on them, so a code never changes its meaning."""

DONE = 0
FAILED = 1
WRONG_USAGE = 2  # click uses the same code
NOT_REACHABLE = 3
NOT_ALLOWED = 4
NOT_FOUND = 5
CONFLICT = 6
PROBLEMS_FOUND = 7
PARTLY_DONE = 8
BAD_SETTING = 78  # pynori.config.EXIT_BAD_SETTING
INTERRUPTED = 130

DOUBT = "pynori.doubt"  # In click's context, a message that turns DONE into PARTLY_DONE.

MEANINGS = {
    DONE: "Success.",
    FAILED: "The operation failed.",
    WRONG_USAGE: "A subcommand, argument or option is wrong.",
    NOT_REACHABLE: "No server responds at the URL.",
    NOT_ALLOWED: "The caller lacks the permission.",
    NOT_FOUND: "The database, file or document does not exist.",
    CONFLICT: "It already exists, or was changed concurrently.",
    PROBLEMS_FOUND: "A check found problems.",
    PARTLY_DONE: "Partial success: some rows were rejected, or some items were left out or lost.",
    BAD_SETTING: "A setting is wrong, or its address or folder is in use.",
    INTERRUPTED: "Interrupted with Ctrl-C.",
}
