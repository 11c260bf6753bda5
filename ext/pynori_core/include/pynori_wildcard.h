/* Matches UTF-8 text against a wildcard pattern. Listings of documents and searches in indexes both use it. */
#ifndef PYNORI_WILDCARD_H
#define PYNORI_WILDCARD_H
#include <stddef.h>
#include <stdint.h>

/* Returns whether the pattern matches the whole text. `*` stands for any bytes, and `?` for one character.
 *
 * After a mismatch, only the last `*` is tried again, with one more byte of the text. Earlier ones never need to be.
 */
static inline int pyn_wildcard(const uint8_t *pattern, size_t pattern_size, const uint8_t *text, size_t text_size) {
    size_t in_pattern = 0;
    size_t in_text = 0;
    size_t last_star = pattern_size; /* none yet */
    size_t text_after_star = 0;
    while (in_text < text_size) {
        int has_pattern = in_pattern < pattern_size;
        if (has_pattern && pattern[in_pattern] == '*') {
            last_star = in_pattern++;
            text_after_star = in_text;
        } else if (has_pattern && pattern[in_pattern] == '?') {
            in_pattern++;
            in_text++;
            while (in_text < text_size && (text[in_text] & 0xC0) == 0x80) /* the character's continuation bytes */
                in_text++;
        } else if (has_pattern && pattern[in_pattern] == text[in_text]) {
            in_pattern++;
            in_text++;
        } else if (last_star < pattern_size) {
            in_text = ++text_after_star;
            in_pattern = last_star + 1;
        } else {
            return 0;
        }
    }
    while (in_pattern < pattern_size && pattern[in_pattern] == '*')
        in_pattern++;
    return in_pattern == pattern_size;
}

#endif
