/* The shard of a key in the key-value service: XXH64 with the seed 0, then the jump consistent hash of Lamping and Veach.
 *
 * Clients in every language compute the same, so neither may ever change. docs/key-value.md has test vectors.
 */
#ifndef PYNORI_SHARD_H
#define PYNORI_SHARD_H

#include <stddef.h>
#include <stdint.h>

#define PYN_XXH64_1 0x9E3779B185EBCA87ULL
#define PYN_XXH64_2 0xC2B2AE3D27D4EB4FULL
#define PYN_XXH64_3 0x165667B19E3779F9ULL
#define PYN_XXH64_4 0x85EBCA77C2B2AE63ULL
#define PYN_XXH64_5 0x27D4EB2F165667C5ULL

static inline uint64_t pyn_xxh64_rotate(uint64_t value, int bits) { return value << bits | value >> (64 - bits); }

static inline uint64_t pyn_xxh64_read4(const uint8_t *at) {
    return (uint64_t)at[0] | (uint64_t)at[1] << 8 | (uint64_t)at[2] << 16 | (uint64_t)at[3] << 24;
}

static inline uint64_t pyn_xxh64_read8(const uint8_t *at) { return pyn_xxh64_read4(at) | pyn_xxh64_read4(at + 4) << 32; }

static inline uint64_t pyn_xxh64_round(uint64_t lane, uint64_t input) {
    return pyn_xxh64_rotate(lane + input * PYN_XXH64_2, 31) * PYN_XXH64_1;
}

static inline uint64_t pyn_xxh64(const uint8_t *data, size_t size) {
    uint64_t hash = PYN_XXH64_5;
    size_t at = 0;
    if (size >= 32) {
        uint64_t lanes[4] = {PYN_XXH64_1 + PYN_XXH64_2, PYN_XXH64_2, 0, 0 - PYN_XXH64_1};
        for (; size - at >= 32; at += 32)
            for (int lane = 0; lane < 4; lane++)
                lanes[lane] = pyn_xxh64_round(lanes[lane], pyn_xxh64_read8(data + at + 8 * lane));
        hash = pyn_xxh64_rotate(lanes[0], 1) + pyn_xxh64_rotate(lanes[1], 7) + pyn_xxh64_rotate(lanes[2], 12) +
               pyn_xxh64_rotate(lanes[3], 18);
        for (int lane = 0; lane < 4; lane++) hash = (hash ^ pyn_xxh64_round(0, lanes[lane])) * PYN_XXH64_1 + PYN_XXH64_4;
    }
    hash += size;
    for (; size - at >= 8; at += 8)
        hash = pyn_xxh64_rotate(hash ^ pyn_xxh64_round(0, pyn_xxh64_read8(data + at)), 27) * PYN_XXH64_1 + PYN_XXH64_4;
    for (; size - at >= 4; at += 4)
        hash = pyn_xxh64_rotate(hash ^ pyn_xxh64_read4(data + at) * PYN_XXH64_1, 23) * PYN_XXH64_2 + PYN_XXH64_3;
    for (; at < size; at++) hash = pyn_xxh64_rotate(hash ^ data[at] * PYN_XXH64_5, 11) * PYN_XXH64_1;
    hash = (hash ^ hash >> 33) * PYN_XXH64_2;
    hash = (hash ^ hash >> 29) * PYN_XXH64_3;
    return hash ^ hash >> 32;
}

/* From 0 to count - 1. count must be at least 1. */
static inline uint32_t pyn_shard_of(const uint8_t *key, size_t size, uint32_t count) {
    uint64_t state = pyn_xxh64(key, size);
    int64_t shard = 0, next = 0;
    while (next < (int64_t)count) {
        shard = next;
        state = state * 2862933555777941757ULL + 1;
        next = (int64_t)((double)(shard + 1) * (2147483648.0 / (double)((state >> 33) + 1)));
    }
    return (uint32_t)shard;
}

#endif
