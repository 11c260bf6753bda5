/* The encoding of operations on counters in a command for the writer.
 *
 * bulk/saves.pyx and pynori/documents/counters.py encode them, and writer/counters.pyx executes them.
 */
#ifndef PYNORI_COUNTERS_H
#define PYNORI_COUNTERS_H
#include <stdint.h>

enum {
    PYN_COUNTER_INCREMENT = 1,
    PYN_COUNTER_PUT = 2,
    PYN_COUNTER_DELETE = 3,
    PYN_COUNTER_GET = 4,
    PYN_COUNTER_GET_ALL = 5,
    PYN_COUNTER_EXPECT = 6,
    PYN_COUNTER_EXPECT_NONE = 7,
};

/* One operation. The counter's name follows it, and then the next operation. */
typedef struct __attribute__((packed)) {
    uint8_t action;     /* one of the constants above */
    uint16_t name_size; /* in bytes */
    int64_t number;     /* the amount to add, or the value to put or to expect */
} pyn_counter_operation;

#endif
