"""The class of *partial* objects, which the reader builds with only the *wanted* properties of a document.

The engine calls the hooks of a class whenever anything lists an object's properties, or uses one that the object does
not hold. A wanted name that is missing is missing from the document too. In every other case the hooks set `lacks` and
throw. So no script or built-in function can tell a partial object from a whole one without being noticed.
"""

cdef ClassHooks partial_hooks
partial_hooks.get_own_property = partial_get_property
partial_hooks.get_own_property_names = partial_list_properties
partial_hooks.define_own_property = partial_define_property


cdef bint add_partial_class(Runtime runtime, Context context) noexcept nogil:
    """Register the class, whose objects inherit from Object.prototype. Return False if there is no memory."""
    cdef CallState* state = state_of(context)
    cdef ClassDefinition definition
    memset(&definition, 0, sizeof(ClassDefinition))
    definition.name = "Object"
    definition.hooks = &partial_hooks
    js.NewClassID(runtime, &state.partial_class)
    if js.NewClass(runtime, state.partial_class, &definition) < 0:
        return False
    js.SetClassProto(context, state.partial_class, js.GetClassProto(context, state.plain_class))
    return True


cdef int partial_get_property(Context context, void* descriptor, Value holder, Atom name) noexcept nogil:
    """Return 0, which says that there is no such property, if the reader would have read it."""
    return 0 if is_wanted(context, state_of(context).wanted, name) else throw_lack(context)


cdef int partial_list_properties(Context context, PropertyName** names, uint32_t* count, Value holder) noexcept nogil:
    return throw_lack(context)


cdef int partial_define_property(
    Context context, Value holder, Atom name, Value value, Value getter, Value setter, int flags
) noexcept nogil:
    if not is_wanted(context, state_of(context).wanted, name):
        return throw_lack(context)
    return js.DefineProperty(context, holder, name, value, getter, setter, flags | WITHOUT_HOOKS)


cdef int throw_lack(Context context) noexcept nogil:
    state_of(context).lacks = True
    js.ThrowTypeError(context, "the document was read partially")
    return -1
