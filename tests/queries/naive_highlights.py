"""A model of highlighting in plain Python, which works on characters and takes no care of speed."""

import re

MARGIN = 6


def number_of(token, wanted):
    """Return the position of a token among the distinct wanted words, or None. Plain words win over patterns."""
    words = list(dict.fromkeys(wanted))
    patterns = [word for word in words if "*" in word or "?" in word]
    if token in words and token not in patterns:
        return words.index(token)
    for pattern in patterns:
        if re.fullmatch(re.escape(pattern).replace(r"\*", ".*").replace(r"\?", "."), token, re.DOTALL):
            return words.index(pattern)
    return None


def marks_of(tokens, wanted):
    """Return (start, end, number) of the wanted tokens that overlap no earlier mark."""
    marks = []
    for token in tokens:
        number = number_of(token.text, wanted)
        if number is not None and (not marks or token.start >= marks[-1][1]):
            marks.append((token.start, token.end, number))
    return marks


def start_of(text, previous_end, mark_start):
    earliest = max(previous_end, mark_start - MARGIN)
    if earliest == 0:
        return 0
    starts = [at for at in range(earliest, mark_start) if text[at - 1].isspace() and not text[at].isspace()]
    return min(starts, default=mark_start)


def end_of(text, start, furthest):
    if furthest >= len(text):
        return len(text)
    return max((at for at in range(start + MARGIN + 2, furthest + 1) if text[at].isspace()), default=furthest)


def fragments(text, tokens, wanted, highlight):
    """Return the best fragments of a text with their tags."""
    marks = marks_of(tokens, wanted)
    ranked = []
    end = 0
    while marks:
        start = start_of(text, end, marks[0][0])
        previous_end = end
        furthest = max(start + highlight.fragment_length, marks[0][1])
        end = end_of(text, start, furthest)
        if end <= previous_end:  # the first mark has spaces in it
            end = min(furthest, len(text))
        inside = [mark for mark in marks if mark[1] <= end]
        marks = marks[len(inside) :]
        tagged = ""
        for mark_start, mark_end, number in inside:
            tagged += text[start:mark_start] + highlight.pre_tags[number % len(highlight.pre_tags)]
            tagged += text[mark_start:mark_end] + highlight.post_tags[number % len(highlight.post_tags)]
            start = mark_end
        different_count = len({number for _, _, number in inside})
        ranked.append((-different_count, -len(inside), len(ranked), (tagged + text[start:end]).strip()))
    return [fragment for *_, fragment in sorted(ranked)[: highlight.fragment_count]]
