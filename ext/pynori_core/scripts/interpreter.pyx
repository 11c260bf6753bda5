"""One instance of the JavaScript engine, and the native functions that its prelude gets.

The *prelude* is the project's own JavaScript, which `start` evaluates once, and which then runs the users' scripts.
Python passes the input of a call as bytes, and does not turn it into a JavaScript string. The prelude reads it
through the functions below, which scripts cannot reach. They work on the *current text*, which is at first the whole
input.

| function | what it does |
| --- | --- |
| `text()` | returns the current text as a string |
| `parse()` | returns the value of the current text, or undefined if the reader declines it |
| `parse(string)` | the same for a string whose large numbers the script has computed, so that doubles hold them |
| `want(names)` | sets, once, the names that partial objects are read with |
| `parsePartially(levels)` | is `parse()` with so many levels of partial objects |
| `lacks()` | returns whether the call of the current line has tried to use what a partial object may lack |
| `stringify(value)` | returns JSON with the remembered spellings of numbers |
| `nextLine()` | makes the next line of the input current and forgets all spellings; returns false at the end |
| `sameLine()` | makes that line current again |
| `fetch(part, name)` | makes current what Python has under this name, given in JSON; returns false if it has nothing |
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.pycapsule cimport PyCapsule_GetPointer
from cpython.ref cimport PyObject
from libc.string cimport memchr, strchr, strcmp, strlen

from pynori_core.script_loader cimport LOAD_DONE, LOAD_LEFT, LoadOutcome, ScriptLoader

import json

cdef double SET_UP_TIME_MS = 60_000


class ScriptStopped(Exception):
    """A limit has ended the call, so that the prelude could not report the failure. The message is the engine's."""


cdef Value native_text(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    return js.NewStringLen(context, state.current, state.current_size)


cdef Value native_parse(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    cdef const char* text
    cdef size_t size
    cdef Value value
    if count == 0:
        return read_json(context, &state.spellings, state.names, state.current, state.current_size, False, everything())
    text = js.ToCStringLen2(context, &size, arguments[0], False)
    if text == NULL:
        return exception()
    value = read_json(context, &state.spellings, state.names, text, size, True, everything())
    js.FreeCString(context, text)
    return value


cdef Value native_want(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    if count == 1 and arguments[0].tag == TAG_OBJECT and state.wanted.tag != TAG_OBJECT:
        state.wanted = js.DupValue(context, arguments[0])
    return undefined()


cdef Value native_lacks(Context context, Value this, int count, Value* arguments) noexcept nogil:
    return tagged(TAG_BOOL, state_of(context).lacks)


cdef Value native_parse_partially(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    cdef Selection selection
    if count != 1 or arguments[0].tag != TAG_INT or state.wanted.tag != TAG_OBJECT:
        return declined()
    selection = Selection(state.wanted, state.partial_class, <int32_t>arguments[0].payload)
    return read_json(context, &state.spellings, state.names, state.current, state.current_size, False, selection)


cdef Value native_stringify(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    cdef Writer writer
    memset(&writer, 0, sizeof(Writer))
    writer.context = context
    writer.spellings = &state.spellings
    writer.timer = &state.timer
    writer.to_json = state.to_json
    writer.plain_class = state.plain_class
    return write_json(&writer, arguments[0] if count else undefined())


cdef Value native_next_line(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    cdef const char* line_end
    if state.next_line == NULL:
        return tagged(TAG_BOOL, False)
    forget_spellings(context, &state.spellings)
    line_end = <const char*>memchr(state.next_line, c'\n', state.input_end - state.next_line)
    state.lacks = False
    state.line = state.next_line
    state.current = state.next_line
    state.current_size = (state.input_end if line_end == NULL else line_end) - state.current
    state.next_line = NULL
    if line_end != NULL:
        state.next_line = line_end + 1
    return tagged(TAG_BOOL, True)


cdef Value native_same_line(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    state.next_line = state.line
    return native_next_line(context, this, count, arguments)


cdef LoadOutcome load_natively(CallState* state, const char* part, const char* name_json) noexcept nogil:
    """Make a document current through the loader. A name with an escape, as each question has, is left to Python."""
    cdef LoadOutcome outcome
    if state.loader == NULL or strcmp(part, "loaded") != 0 or name_json[0] != c'"' or strchr(name_json, c'\\') != NULL:
        return LOAD_LEFT
    outcome = state.loader.load(state.loader, name_json + 1, strlen(name_json) - 2)
    state.current = ""
    state.current_size = 0
    if outcome == LOAD_DONE:
        state.current = state.loader.json
        state.current_size = state.loader.json_size
    return outcome


cdef Value native_fetch(Context context, Value this, int count, Value* arguments) noexcept nogil:
    cdef CallState* state = state_of(context)
    cdef const char* part
    cdef const char* name = NULL
    cdef bint is_fetched = False
    cdef LoadOutcome outcome = LOAD_LEFT
    if not state.can_fetch or count != 2:
        return tagged(TAG_BOOL, False)
    part = js.ToCStringLen2(context, NULL, arguments[0], False)
    if part != NULL:
        name = js.ToCStringLen2(context, NULL, arguments[1], False)
    if name != NULL:
        outcome = load_natively(state, part, name)
        is_fetched = outcome == LOAD_DONE
    if name != NULL and outcome == LOAD_LEFT:
        with gil:
            is_fetched = (<Interpreter>state.interpreter).fetch(part, name)
    js.FreeCString(context, part)
    js.FreeCString(context, name)
    return exception() if name == NULL else tagged(TAG_BOOL, is_fetched)


cdef class Interpreter:
    """A runtime of the engine with one context. Any thread may use it, but only one at a time."""

    cdef Runtime runtime
    cdef Context context
    cdef Value entry                # the prelude's function, which takes the name of an operation
    cdef CallState state
    cdef bint is_running
    cdef object fetch_callback      # of the running call
    cdef bytes fetched              # what that has returned last
    cdef object fetch_error         # what it has raised

    def __cinit__(self, size_t stack_size_bytes, size_t memory_size_bytes):
        cdef Value plain
        self.entry = undefined()
        self.state.wanted = undefined()
        if not is_library_loaded:
            raise RuntimeError("load_library must be called before an Interpreter is made")
        self.runtime = js.NewRuntime()
        if self.runtime != NULL:
            self.context = js.NewContext(self.runtime)
        if self.context == NULL:
            raise MemoryError("the system has refused memory to the JavaScript engine")
        self.state.interpreter = <PyObject*>self
        js.SetContextOpaque(self.context, &self.state)
        js.SetMaxStackSize(self.runtime, stack_size_bytes)
        js.SetInterruptHandler(self.runtime, should_interrupt, &self.state.timer)

        plain = js.NewObject(self.context)
        self.state.plain_class = js.GetClassID(plain)
        release(self.context, plain)
        self.state.to_json = new_atom(self.context, "toJSON", 6)
        if plain.tag == TAG_EXCEPTION or self.state.to_json == NO_ATOM:
            raise MemoryError("the system has refused memory to the JavaScript engine")
        if not add_partial_class(self.runtime, self.context):
            raise MemoryError("the system has refused memory to the JavaScript engine")

        self.state.timer.allowed_ms = SET_UP_TIME_MS
        start_timer(&self.state.timer)
        if not find_step_counter(self.context, &self.state.timer):
            raise RuntimeError("cannot limit the time of scripts with the installed build of quickjs-ng")
        js.SetMemoryLimit(self.runtime, memory_size_bytes)

    def __dealloc__(self):
        cdef int position
        if self.context != NULL:
            js.UpdateStackTop(self.runtime)
            free_spellings(self.context, &self.state.spellings)
            for position in range(NAME_SLOTS):
                js.FreeAtom(self.context, self.state.names[position].atom)
            js.FreeAtom(self.context, self.state.to_json)
            release(self.context, self.state.wanted)
            release(self.context, self.entry)
            js.FreeContext(self.context)
        if self.runtime != NULL:
            js.FreeRuntime(self.runtime)

    def start(self, str source not None):
        """Evaluate the prelude. Its value is a function that takes the native functions and returns the entry."""
        cdef bytes encoded = source.encode()
        cdef const char* text = encoded
        cdef size_t size = len(encoded)
        cdef Value entry
        if self.entry.tag != TAG_UNDEFINED or self.is_running:
            raise RuntimeError("an Interpreter is started only once")
        self.is_running = True
        with nogil:
            js.UpdateStackTop(self.runtime)
            start_timer(&self.state.timer)
            entry = evaluate_prelude(self.context, text, size)
        self.is_running = False
        if entry.tag == TAG_EXCEPTION:
            raise ScriptStopped(self.take_exception())
        self.entry = entry

    def limit(self, double time_ms, size_t memory_size_bytes):
        """Set the CPU time of a call and the memory of the runtime. `fetch` may raise them for its running call."""
        self.state.timer.allowed_ms = time_ms
        js.SetMemoryLimit(self.runtime, memory_size_bytes)

    def call(self, str operation not None, bytes text not None, fetch=None, loader=None):
        """Call the entry with the name of an operation and an input, and return its string in UTF-8.

        `fetch(part, name)` returns JSON or None. If it raises, the script gets nothing more from it, and the error is
        raised here when the script has ended. `loader` is the capsule of a ScriptLoader, which is asked first.
        """
        cdef bytes encoded_operation = operation.encode()
        cdef const char* operation_text = encoded_operation
        cdef const char* result
        cdef size_t result_size = 0
        if self.is_running:
            raise RuntimeError("an Interpreter runs one call at a time")
        self.state.loader = NULL if loader is None else <ScriptLoader*>PyCapsule_GetPointer(loader, "ScriptLoader")
        self.is_running = True
        self.fetch_callback = fetch
        self.state.lacks = False
        self.state.can_fetch = fetch is not None
        self.state.current = text
        self.state.current_size = len(text)
        self.state.next_line = text
        self.state.input_end = self.state.current + self.state.current_size
        with nogil:
            js.UpdateStackTop(self.runtime)
            start_timer(&self.state.timer)
            result = call_entry(self.context, self.entry, operation_text, &result_size)
            forget_spellings(self.context, &self.state.spellings)
        try:
            if result == NULL:
                raise ScriptStopped(self.take_exception())
            if self.fetch_error is not None:
                raise self.fetch_error
            return PyBytes_FromStringAndSize(result, result_size)
        finally:
            js.FreeCString(self.context, result)
            self.end_call()

    @property
    def lacks(self):
        """Whether the last call has ended after a use of what a partial object may lack."""
        return self.state.lacks

    @property
    def used_memory_bytes(self):
        cdef MemoryUsage usage
        js.ComputeMemoryUsage(self.runtime, &usage)
        return usage.allocated_bytes

    cdef void end_call(self) noexcept:
        self.state.current = ""
        self.state.current_size = 0
        self.state.line = NULL
        self.state.next_line = NULL
        self.state.can_fetch = False
        self.state.loader = NULL
        self.fetch_callback = None
        self.fetched = None
        self.fetch_error = None
        self.is_running = False

    cdef bint fetch(self, const char* part, const char* name_json) noexcept:
        cdef bytes fetched
        try:
            fetched = self.fetch_callback(part.decode(), decode_name(name_json))
        except BaseException as error:
            self.fetch_error = error
            self.state.can_fetch = False
            return False
        if fetched is None:
            return False
        self.fetched = fetched
        self.state.current = fetched
        self.state.current_size = len(fetched)
        return True

    cdef str take_exception(self):
        """Return what has ended the call as a string. Converting it could run a script, so the timer is asked first."""
        cdef Value error = js.GetException(self.context)
        cdef const char* message = NULL
        try:
            if is_time_up(&self.state.timer):
                return "interrupted"
            if error.tag == TAG_OBJECT:
                with nogil:
                    message = js.ToCStringLen2(self.context, NULL, error, False)
            if message == NULL:  # The engine throws null when it has no memory left even for an error.
                release(self.context, js.GetException(self.context))
                return "interrupted" if is_time_up(&self.state.timer) else "out of memory"
            return message.decode("utf-8", "replace")
        finally:
            js.FreeCString(self.context, message)
            release(self.context, error)


cdef str decode_name(bytes name_json):
    """Return the string that a JSON string spells. Hardly any id has an escape."""
    if b"\\" in name_json:
        return json.loads(name_json.decode())
    return name_json[1:len(name_json) - 1].decode()


cdef Value evaluate_prelude(Context context, const char* source, size_t size) noexcept nogil:
    cdef Value prelude = js.Eval(context, source, size, "<input>", 0)
    cdef Value natives
    cdef Value entry
    if prelude.tag == TAG_EXCEPTION:
        return prelude
    natives = new_natives(context)
    entry = natives if natives.tag == TAG_EXCEPTION else js.Call(context, prelude, undefined(), 1, &natives)
    release(context, natives)
    release(context, prelude)
    return entry


cdef Value new_natives(Context context) noexcept nogil:
    cdef Value natives = js.NewObject(context)
    if natives.tag == TAG_EXCEPTION:
        return natives
    if (
        add_function(context, natives, "text", native_text)
        and add_function(context, natives, "parse", native_parse)
        and add_function(context, natives, "want", native_want)
        and add_function(context, natives, "parsePartially", native_parse_partially)
        and add_function(context, natives, "lacks", native_lacks)
        and add_function(context, natives, "stringify", native_stringify)
        and add_function(context, natives, "nextLine", native_next_line)
        and add_function(context, natives, "sameLine", native_same_line)
        and add_function(context, natives, "fetch", native_fetch)
    ):
        return natives
    release(context, natives)
    return exception()


cdef const char* call_entry(Context context, Value entry, const char* operation, size_t* size) noexcept nogil:
    """Return the result in UTF-8, which the caller frees, or NULL after an exception."""
    cdef Value argument = js.NewStringLen(context, operation, strlen(operation))
    cdef Value result
    cdef const char* text = NULL
    if argument.tag == TAG_EXCEPTION:
        return NULL
    result = js.Call(context, entry, undefined(), 1, &argument)
    if result.tag != TAG_EXCEPTION:
        text = js.ToCStringLen2(context, size, result, False)
    release(context, argument)
    release(context, result)
    return text
