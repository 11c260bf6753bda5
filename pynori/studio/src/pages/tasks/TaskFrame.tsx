// The form of a task, with the fields that all types have: name, connection string and preferred node.

import { checkbox } from "../../formValues";
import { Field } from "../../parts/Field";
import { Form } from "../../parts/Form";
import { leave, linkWithin } from "../../route";
import { pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import type { GroupInfo } from "../cluster/groups";
import { ConnectionButton, useConnections, useConnectionTest } from "./Connections";
import { type FrameProps, KINDS } from "./kinds";

/** Lets the user choose, create and test a connection string of the type that the task needs. */
function ConnectionChoice({ database, type, draft, change }: FrameProps) {
  const stringType = KINDS[type].stringType!;
  const all = useConnections(database).value ?? [];
  const own = all.filter((connection) => connection.Type === stringType);
  const test = useConnectionTest(database, () =>
    own.find((connection) => connection.Name === draft.ConnectionStringName),
  );
  const choose = (ConnectionStringName: string) => change({ ConnectionStringName });
  return (
    <>
      <div class="bar filters">
        <div class="grow">
          <Field
            label="Connection string"
            required
            value={draft.ConnectionStringName ?? ""}
            onChange={choose}
            options={[
              [
                "",
                own.length
                  ? "Choose one"
                  : may("operator")
                    ? "None yet: create one"
                    : "None yet: an operator creates them",
              ],
              ...own.map((connection) => connection.Name),
            ]}
          />
        </div>
        <ConnectionButton database={database} type={stringType} all={all} onSaved={choose} />
        {may("operator") && test.button}
      </div>
      {test.result}
    </>
  );
}

export const useGroup = (database: string) =>
  useAnswer<GroupInfo>({ path: pathOf("databases", { name: database }) }).value;

/** Shows the shared fields around `children`, which are the fields of one type of task, and saves with `call`. */
export function TaskFrame(props: FrameProps) {
  const { database, type, draft, change, call, buttons, children } = props;
  const group = useGroup(database);
  const members = group?.NodesTopology.Members.map((member) => member.NodeTag) ?? [];
  const close = () => leave(linkWithin("databases/tasks"));
  const mentor = draft.MentorNode ?? "";
  return (
    <div class="narrow">
      <Form
        label="Save"
        call={call}
        buttons={
          <>
            {buttons}
            <button type="button" onClick={close}>
              Cancel
            </button>
          </>
        }
        done="The task was saved."
        onDone={close}
      >
        <Field
          label="Name"
          value={draft.Name}
          required={type === "CdcSink"}
          placeholder={type === "CdcSink" ? "" : "optional"}
          onChange={(Name) => change({ Name })}
        />
        {KINDS[type].stringType && <ConnectionChoice {...props} />}
        {children}
        {group?.IsEncrypted && type.endsWith("Etl") && (
          <Field
            label="Allow a connection that is not encrypted"
            {...checkbox(draft.AllowEtlOnNonEncryptedChannel)}
            onChange={(value) => change({ AllowEtlOnNonEncryptedChannel: Boolean(value) })}
          />
        )}
        {(members.length > 1 || mentor) && (
          <div class="bar filters">
            <Field
              label="Preferred node"
              value={mentor}
              options={[["", "Any"], ...new Set([...members, mentor].filter(Boolean))]}
              onChange={(value) =>
                change({ MentorNode: value || null, PinToMentorNode: Boolean(value) && draft.PinToMentorNode })
              }
            />
            {mentor && (
              <Field
                label="Never move it to another node"
                type="checkbox"
                value={draft.PinToMentorNode ? "true" : ""}
                onChange={(value) => change({ PinToMentorNode: Boolean(value) })}
              />
            )}
          </div>
        )}
      </Form>
    </div>
  );
}
