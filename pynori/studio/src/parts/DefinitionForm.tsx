// The form around the fields of a definition. It saves the draft, and shows a concurrent change.
import type { ComponentChildren } from "preact";
import { applyChanges, comparable } from "../definitions";
import { Pending } from "./basics";
import { Clash } from "./Clash";
import { type DefinitionDraft, type DefinitionOptions, useDefinitionDraft } from "./definitionDraft";
import { Field, type FieldSpec, type Values } from "./Field";
import { Form, type FormProps, valuesOf } from "./Form";

type SharedProps = Pick<FormProps<unknown>, "done" | "onCancel" | "buttons"> & {
  /** The text of the button; the default is "Save". */
  label?: string;
  onDone?: () => void;
};

interface Editing<Definition, Draft extends object, Stored> {
  editing: DefinitionDraft<Definition, Draft, Stored>;
}

function DefinitionClash<Definition, Draft extends object, Stored>({ editing }: Editing<Definition, Draft, Stored>) {
  const { noun, opened, current } = editing;
  let mine: Definition | undefined;
  try {
    mine = editing.definition();
  } catch {
    // A draft with an invalid field cannot be merged. It is shown as it was opened.
  }
  const [storedText, mineText] = comparable(current, mine ?? opened);
  const merged = mine && current && applyChanges(opened ?? ({} as Definition), mine, current);
  return (
    <Clash
      noun={noun}
      stored={current && storedText}
      mine={mineText}
      merge={merged ? { clashes: merged.clashes, apply: () => editing.continueWith(merged.definition) } : undefined}
      onKeep={editing.keep}
      onDiscard={editing.discard}
    />
  );
}

export function DefinitionForm<Definition, Draft extends object, Stored>(
  props: Editing<Definition, Draft, Stored> & SharedProps & { children: ComponentChildren },
) {
  const { editing, label = "Save", children, ...rest } = props;
  if (!editing.isLoaded) return <Pending answer={editing.answer} />;
  if (editing.isMissing)
    return <Pending answer={{ error: `This ${editing.noun} does not exist. It may have been deleted.` }} />;
  return (
    <Form {...rest} label={label} call={editing.call} send={editing.send} hasChanges={editing.isEdited}>
      {children}
      {editing.hasClash && <DefinitionClash editing={editing} />}
    </Form>
  );
}

export const Fields = (props: { specs: FieldSpec[]; values: Values; onChange: (changed: Values) => void }) =>
  props.specs.map((spec) => (
    <Field
      key={spec.name}
      {...spec}
      value={props.values[spec.name]}
      onChange={(value) => props.onChange({ [spec.name]: value })}
    />
  ));

type FieldsFormProps<Definition, Stored> = Omit<DefinitionOptions<Definition, Values, Stored>, "toDraft"> &
  SharedProps & { fields: (definition?: Definition) => FieldSpec[] };

/** Edits a definition whose draft is a list of plain fields. */
export function DefinitionFields<Definition, Stored = Definition>(props: FieldsFormProps<Definition, Stored>) {
  const { fields, label, done, onDone } = props;
  const editing = useDefinitionDraft({ ...props, toDraft: (definition) => valuesOf(fields(definition)) });
  return (
    <DefinitionForm editing={editing} label={label} done={done} onDone={onDone}>
      <Fields specs={fields(editing.opened)} values={editing.draft} onChange={editing.change} />
    </DefinitionForm>
  );
}
