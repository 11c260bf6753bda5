/* The interface between the module `bulk`, which makes patch commands and knows what they mean, and `writer`, which
 * executes them. Neither module imports the other, so a command carries the address of the function that applies it.
 * Commands live only in memory. */
#ifndef PYNORI_PATCH_H
#define PYNORI_PATCH_H

#include <stdint.h>

enum { PYN_COMMAND_PATCH = 64 }; /* beside the CommandKinds of documents/command.pxd; no result has this kind */
enum { PYN_PATCH_DECLINED, PYN_PATCH_UNCHANGED, PYN_PATCH_CHANGED };

/* Applies a Command to an Item of some DocumentTables. With PYN_PATCH_CHANGED it has appended a put to an Output. */
typedef int (*pyn_patch_apply)(const void *command, const void *tables, const void *item, void *records);

typedef struct { /* begins the body of the command, at any alignment */
    pyn_patch_apply apply;
    uint32_t returns_document; /* the JSON of the document afterwards is the payload of the result */
    uint32_t step_count;       /* the steps and their texts follow; 0: it is a JSON patch */
    uint32_t texts_size;       /* the rest is JSON: the arguments of the script, or the operations */
} pyn_patch_order;

#endif
