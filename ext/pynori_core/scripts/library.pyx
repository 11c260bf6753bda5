"""The part of the C interface of quickjs-ng that the binding uses.

The wheel `quickjs-ng` exports this interface from its extension module, but has no header. So the types are declared
here as version 0.18 has them on 64-bit machines, and the functions are looked up at run time.

Values are counted by reference. Unless a comment says otherwise, a function borrows its arguments, and its caller owns
the result.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t
from libc.string cimport memcpy, strlen
from posix.dlfcn cimport RTLD_NOW, dlerror, dlopen, dlsym

import os

cdef extern from *:
    ctypedef bint c_bool "_Bool"

LIBRARY_VERSION = b"0.18."

cdef enum:
    TAG_BIG_INT = -9
    TAG_STRING = -7
    TAG_STRING_ROPE = -6        # a sum of strings that has not been copied together yet
    TAG_OBJECT = -1
    TAG_INT = 0
    TAG_BOOL = 1
    TAG_NULL = 2
    TAG_UNDEFINED = 3
    TAG_EXCEPTION = 6           # the function has failed, and the context holds what was thrown
    TAG_SHORT_BIG_INT = 7
    TAG_FLOAT64 = 8

cdef enum:
    ORDINARY_PROPERTY = 7       # configurable, writable and enumerable
    WITHOUT_HOOKS = 1 << 17     # defines a property without asking the `ClassHooks` of the object
    ENUMERABLE_STRING_KEYS = 17
    NO_ATOM = 0

ctypedef uint32_t Atom          # an interned name of a property
ctypedef void* Runtime
ctypedef void* Context

cdef struct Value:
    int64_t payload             # a pointer, the bits of a double, or an integer in the low 32 bits
    int64_t tag                 # negative if the value has a reference count

cdef struct PropertyName:
    uint8_t is_enumerable
    Atom atom

cdef struct MemoryUsage:
    int64_t allocated_bytes
    int64_t other_counters[63]  # more than the library writes

ctypedef Value (*NativeFunction)(Context, Value, int, Value*) noexcept nogil
ctypedef int (*InterruptHandler)(Context, void*) noexcept nogil

# The engine asks these about the properties that an object of the class does not hold itself. -1: the hook has thrown.
cdef struct ClassHooks:
    int (*get_own_property)(Context, void*, Value, Atom) noexcept nogil
    int (*get_own_property_names)(Context, PropertyName**, uint32_t*, Value) noexcept nogil
    void* delete_property
    int (*define_own_property)(Context, Value, Atom, Value, Value, Value, int) noexcept nogil
    void* derived_hooks[3]      # If they are NULL, the engine uses the others for `in`, reads and assignments.

cdef struct ClassDefinition:
    const char* name
    void* callbacks[3]          # for the garbage collector and for calls
    ClassHooks* hooks           # The engine keeps this pointer.

cdef struct Library:
    Runtime (*NewRuntime)() noexcept nogil
    void (*FreeRuntime)(Runtime) noexcept nogil
    void (*SetMemoryLimit)(Runtime, size_t) noexcept nogil
    void (*SetMaxStackSize)(Runtime, size_t) noexcept nogil
    void (*UpdateStackTop)(Runtime) noexcept nogil
    void (*SetInterruptHandler)(Runtime, InterruptHandler, void*) noexcept nogil
    void (*ComputeMemoryUsage)(Runtime, MemoryUsage*) noexcept nogil
    Context (*NewContext)(Runtime) noexcept nogil
    void (*FreeContext)(Context) noexcept nogil
    void (*SetContextOpaque)(Context, void*) noexcept nogil
    void* (*GetContextOpaque)(Context) noexcept nogil
    Value (*Eval)(Context, const char*, size_t, const char*, int) noexcept nogil   # the source ends with a NUL
    Value (*Call)(Context, Value, Value, int, Value*) noexcept nogil
    Value (*NewCFunction2)(Context, NativeFunction, const char*, int, int, int) noexcept nogil
    Value (*GetException)(Context) noexcept nogil
    Value (*ThrowInternalError)(Context, const char*, ...) noexcept nogil          # No script can catch it.
    Value (*ThrowTypeError)(Context, const char*, ...) noexcept nogil
    Value (*DupValue)(Context, Value) noexcept nogil
    void (*FreeValue)(Context, Value) noexcept nogil
    Value (*NewObject)(Context) noexcept nogil
    Value (*NewObjectClass)(Context, uint32_t) noexcept nogil
    uint32_t (*NewClassID)(Runtime, uint32_t*) noexcept nogil                      # The id has to be 0 before.
    int (*NewClass)(Runtime, uint32_t, const ClassDefinition*) noexcept nogil
    Value (*GetClassProto)(Context, uint32_t) noexcept nogil
    void (*SetClassProto)(Context, uint32_t, Value) noexcept nogil                 # takes the prototype
    Value (*NewArray)(Context) noexcept nogil
    Value (*NewStringLen)(Context, const char*, size_t) noexcept nogil
    const char* (*ToCStringLen2)(Context, size_t*, Value, c_bool) noexcept nogil
    void (*FreeCString)(Context, const char*) noexcept nogil
    Value (*ToString)(Context, Value) noexcept nogil
    Atom (*ValueToAtom)(Context, Value) noexcept nogil
    Value (*AtomToString)(Context, Atom) noexcept nogil
    Atom (*DupAtom)(Context, Atom) noexcept nogil
    void (*FreeAtom)(Context, Atom) noexcept nogil
    uint32_t (*GetClassID)(Value) noexcept nogil
    c_bool (*IsArray)(Value) noexcept nogil
    c_bool (*IsFunction)(Context, Value) noexcept nogil
    int (*GetLength)(Context, Value, int64_t*) noexcept nogil
    Value (*GetProperty)(Context, Value, Atom) noexcept nogil
    Value (*GetPropertyUint32)(Context, Value, uint32_t) noexcept nogil
    int (*GetOwnPropertyNames)(Context, PropertyName**, uint32_t*, Value, int) noexcept nogil
    void (*FreePropertyEnum)(Context, PropertyName*, uint32_t) noexcept nogil
    int (*DefineProperty)(Context, Value, Atom, Value, Value, Value, int) noexcept nogil
    int (*DefinePropertyValue)(Context, Value, Atom, Value, int) noexcept nogil            # takes the new value
    int (*DefinePropertyValueUint32)(Context, Value, uint32_t, Value, int) noexcept nogil  # takes the new value
    Value (*ParseJSON)(Context, const char*, size_t, const char*) noexcept nogil           # the text ends with a NUL
    Value (*JSONStringify)(Context, Value, Value, Value) noexcept nogil
    # Memory that counts towards the limit of the script. A failure throws.
    void* (*realloc)(Context, void*, size_t) noexcept nogil
    void* (*mallocz)(Context, size_t) noexcept nogil
    void (*free)(Context, void*) noexcept nogil
    size_t (*malloc_usable_size)(Context, const void*) noexcept nogil

# The symbols of the fields of Library, in the same order.
SYMBOLS = """
    JS_NewRuntime JS_FreeRuntime JS_SetMemoryLimit JS_SetMaxStackSize JS_UpdateStackTop JS_SetInterruptHandler
    JS_ComputeMemoryUsage JS_NewContext JS_FreeContext JS_SetContextOpaque JS_GetContextOpaque JS_Eval JS_Call
    JS_NewCFunction2 JS_GetException JS_ThrowInternalError JS_ThrowTypeError JS_DupValue JS_FreeValue
    JS_NewObject JS_NewObjectClass JS_NewClassID JS_NewClass JS_GetClassProto JS_SetClassProto JS_NewArray
    JS_NewStringLen JS_ToCStringLen2 JS_FreeCString JS_ToString JS_ValueToAtom JS_AtomToString JS_DupAtom JS_FreeAtom
    JS_GetClassID JS_IsArray JS_IsFunction JS_GetLength JS_GetProperty JS_GetPropertyUint32 JS_GetOwnPropertyNames
    JS_FreePropertyEnum JS_DefineProperty JS_DefinePropertyValue JS_DefinePropertyValueUint32 JS_ParseJSON
    JS_JSONStringify js_realloc js_mallocz js_free js_malloc_usable_size
""".split()

cdef Library js
cdef bint is_library_loaded = False

ctypedef const char* (*VersionFunction)() noexcept nogil


def load_library(str path not None):
    """Look up the functions in the extension module of quickjs-ng. Raises ImportError if it is another version.

    Threads may call this at the same time, since they all store the same addresses.
    """
    global is_library_loaded
    cdef void* handle = dlopen(os.fsencode(path), RTLD_NOW)
    cdef void** fields = <void**>&js
    cdef bytes version
    cdef size_t position
    if handle == NULL:
        raise ImportError(f"cannot load the JavaScript engine: {os.fsdecode(<bytes>dlerror())}")
    version = (<VersionFunction>find_symbol(handle, "JS_GetVersion"))()
    if not version.startswith(LIBRARY_VERSION):
        raise ImportError(f"quickjs-ng must have version {LIBRARY_VERSION.decode()}x, got {version.decode()}")
    if len(SYMBOLS) * sizeof(void*) != sizeof(Library) or sizeof(void*) != sizeof(int64_t):
        raise ImportError("the binding of the JavaScript engine does not fit this machine")
    for position, symbol in enumerate(SYMBOLS):
        fields[position] = find_symbol(handle, symbol)
    is_library_loaded = True


cdef void* find_symbol(void* handle, str name) except NULL:
    cdef void* address = dlsym(handle, name.encode())
    if address == NULL:
        raise ImportError(f"the installed build of quickjs-ng does not export {name}")
    return address


cdef inline Value tagged(int64_t tag, uint32_t payload) noexcept nogil:
    """Make a value without a reference count."""
    cdef Value value
    value.payload = payload
    value.tag = tag
    return value


cdef inline Value undefined() noexcept nogil:
    return tagged(TAG_UNDEFINED, 0)


cdef inline Value exception() noexcept nogil:
    return tagged(TAG_EXCEPTION, 0)


cdef inline Value from_double(double number) noexcept nogil:
    cdef Value value
    memcpy(&value.payload, &number, sizeof(double))
    value.tag = TAG_FLOAT64
    return value


cdef inline double to_double(Value number) noexcept nogil:
    """Return the double of a value with TAG_INT or TAG_FLOAT64."""
    cdef double result
    if number.tag == TAG_INT:
        return <int32_t>number.payload
    memcpy(&result, &number.payload, sizeof(double))
    return result


cdef inline void release(Context context, Value value) noexcept nogil:
    if value.tag < 0:
        js.FreeValue(context, value)


cdef Atom new_atom(Context context, const char* text, size_t size) noexcept nogil:
    """Intern a name that is given in UTF-8. Return NO_ATOM after throwing.

    JS_NewAtomLen is not used, because it confuses UTF-8 with the same bytes in Latin-1.
    """
    cdef Value name = js.NewStringLen(context, text, size)
    cdef Atom atom
    if name.tag == TAG_EXCEPTION:
        return NO_ATOM
    atom = js.ValueToAtom(context, name)
    release(context, name)
    return atom


cdef bint add_function(Context context, Value holder, const char* name, NativeFunction native) noexcept nogil:
    """Give an object a native function as a property. Return False after throwing."""
    cdef Atom atom = new_atom(context, name, strlen(name))
    cdef Value function = exception() if atom == NO_ATOM else js.NewCFunction2(context, native, name, 0, 0, 0)
    cdef bint is_added = (
        function.tag != TAG_EXCEPTION
        and js.DefinePropertyValue(context, holder, atom, function, ORDINARY_PROPERTY) >= 0
    )
    js.FreeAtom(context, atom)
    return is_added
