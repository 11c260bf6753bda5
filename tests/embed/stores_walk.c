/* Every function of pynori_stores.h, once: stores_walk DIRECTORY. Prints "walked". */
#define PYNORI_IMPLEMENTATION
#include <pynori.h>

static pynori_error error;

#define EXPECT(condition)                                                         \
    if (!(condition)) {                                                           \
        fprintf(stderr, "line %d: %s: %s\n", __LINE__, #condition, error.message); \
        return 1;                                                                 \
    }

static int has(const pynori_item *item, const char *value) {
    return item->value_size == strlen(value) && !memcmp(item->value, value, item->value_size);
}

int main(int count, char **words) {
    pynori_stores_options options = {.size = sizeof options, .flags = PYNORI_MUST_EXIST, .flush_bytes = 1 << 20};
    pynori_stores_counters counters = {.size = sizeof counters};
    pynori_item item = PYNORI_ITEM_INIT;
    pynori_stores *stores;
    pynori_view *view;
    pynori_cursor *cursor;
    pynori_ingest *ingest;
    EXPECT(count == 2 && !pynori_start(&error));
    const pynori_stores_api *api = PYNORI_STORES;
    EXPECT(api->open(words[1], &options, &stores, &error) == PYNORI_NOT_FOUND && error.message[0]);
    EXPECT(!api->open(words[1], NULL, &stores, &error));

    pynori_changes *changes = api->changes_begin();
    for (char key = 'a'; key <= 'f'; key++) api->put(changes, 1, &key, 1, &key, 1, key == 'f' ? 10 : 0);
    api->put(changes, 2, "old", 3, "", 0, 0);
    api->put(changes, 3, "dropped", 7, "", 0, 0);
    EXPECT(!api->write(stores, changes, PYNORI_SYNC, &error) && !api->view_begin(stores, &view, &error));
    api->changes_clear(changes);
    api->remove(changes, 1, "a", 1);
    api->remove_range(changes, 1, "c", 1, "e", 1);
    api->set_clock(changes, 1, 10);
    api->drop(changes, 3);
    EXPECT(!api->write(stores, changes, PYNORI_NO_WAIT, &error) && !api->sync(stores, &error));
    api->put(changes, 1, "", 0, "", 0, 0);
    EXPECT(api->write(stores, changes, 0, &error) == PYNORI_INVALID && strstr(error.message, "a key must have"));
    api->changes_end(changes);
    EXPECT(!api->flush(stores, 1, &error) && !api->counters(stores, &counters, &error) && counters.runs == 1);

    EXPECT(api->get(stores, NULL, 1, "f", 1, 0, 0, &item, &error) == PYNORI_NOT_FOUND);
    EXPECT(!api->get(stores, view, 1, "f", 1, 0, 0, &item, &error) && has(&item, "f") && item.expires == 10);
    EXPECT(api->close(stores, &error) == PYNORI_BUSY);
    api->view_end(view);

    EXPECT(!api->export_begin(stores, NULL, 1, &cursor, &error) && !api->ingest_begin(stores, 2, &ingest, &error));
    while (!api->export_next(cursor, 1, &item, &error)) EXPECT(!api->ingest_add(ingest, item.value, item.value_size, &error));
    EXPECT(!api->ingest_finish(ingest, &error));
    api->ingest_end(ingest);
    api->cursor_end(cursor);
    EXPECT(!api->close(stores, &error) && !api->open(words[1], &options, &stores, &error));

    EXPECT(!api->scan_begin(stores, NULL, 2, NULL, 0, NULL, 0, 0, PYNORI_REVERSE, &cursor, &error));
    EXPECT(!api->scan_next(cursor, 0, &item, &error) && has(&item, "e") && item.key_size == 1);
    EXPECT(!api->scan_next(cursor, 0, &item, &error) && has(&item, "b"));
    EXPECT(api->scan_next(cursor, 0, &item, &error) == PYNORI_NOT_FOUND);
    api->cursor_end(cursor);
    api->item_release(&item);
    EXPECT(!api->close(stores, &error) && api->sync(NULL, &error) == PYNORI_INVALID);
    return puts("walked") < 0;
}
