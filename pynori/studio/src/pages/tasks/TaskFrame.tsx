// The form of a task, with the fields that all types have: name, connection string and preferred node.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { checkbox } from "../../formValues";
import { DefinitionForm } from "../../parts/DefinitionForm";
import type { DefinitionDraft } from "../../parts/definitionDraft";
import { Field } from "../../parts/Field";
import { linkWithin, useLeave } from "../../route";
import { pathOf, useAnswer } from "../../server";
import { may } from "../../session";
import type { GroupInfo } from "../cluster/groups";
import { type Connection, ConnectionButton, useConnections, useConnectionTest } from "./Connections";
import { type Common, type EditorProps, isPipeline, KINDS } from "./kinds";

interface ChoiceProps extends EditorProps {
  draft: Common;
  change: (changed: Partial<Common>) => void;
}

interface FrameProps<Definition, Draft extends Common, Stored> extends EditorProps {
  editing: DefinitionDraft<Definition, Draft, Stored>;
  buttons?: ComponentChildren;
  children: ComponentChildren;
}

/** Lets the user choose, create and test a connection string of the type that the task needs. */
function ConnectionChoice({ database, type, draft, change }: ChoiceProps) {
  const stringType = KINDS[type].stringType!;
  const all = useConnections(database).value;
  const [created, setCreated] = useState<Connection>();
  const own = (all ?? []).filter((connection) => connection.Type === stringType);
  const find = (name?: string) => own.find((connection) => connection.Name === name);
  // One that was created here can be used before the list has been loaded again.
  if (created && !find(created.Name)) own.push(created);
  const test = useConnectionTest(database, () => find(draft.ConnectionStringName));
  function choose(connection?: Connection) {
    const broker = stringType === "Queue" && { BrokerType: connection?.BrokerType };
    change({ ConnectionStringName: connection?.Name ?? "", ...broker });
  }
  function chooseCreated(connection: Connection) {
    setCreated(connection);
    choose(connection);
  }
  return (
    <>
      <div class="bar filters">
        <div class="grow">
          <Field
            label="Connection string"
            required
            value={draft.ConnectionStringName ?? ""}
            onChange={(name) => choose(find(name))}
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
        <ConnectionButton database={database} type={stringType} onSaved={chooseCreated} />
        {may("operator") && (all || created) && test.button}
      </div>
      {test.result}
    </>
  );
}

export const useGroup = (database: string) =>
  useAnswer<GroupInfo>({ path: pathOf("databases", { name: database }) }).value;

/** Shows the shared fields around `children`, which are the fields of one type of task. */
export function TaskFrame<Definition, Draft extends Common, Stored>(props: FrameProps<Definition, Draft, Stored>) {
  const leave = useLeave();
  const { database, type, editing, buttons, children } = props;
  const draft: Common = editing.draft;
  const change = editing.change as ChoiceProps["change"];
  const group = useGroup(database);
  const members = group?.NodesTopology.Members.map((member) => member.NodeTag) ?? [];
  const close = () => leave(linkWithin("databases/tasks"));
  // The server would call a subscription without a name by its id, which workers then have to give.
  const needsName = type === "CdcSink" || type === "Subscription";
  const mentor = draft.MentorNode ?? "";
  return (
    <div class="narrow">
      <DefinitionForm editing={editing} buttons={buttons} done="The task was saved." onDone={close} onCancel={close}>
        <Field
          label="Name"
          value={draft.Name}
          required={needsName}
          placeholder={needsName ? "" : "optional"}
          onChange={(Name) => change({ Name })}
        />
        {KINDS[type].stringType && <ConnectionChoice database={database} type={type} draft={draft} change={change} />}
        {children}
        {group?.IsEncrypted && (isPipeline(type) || type === "Replication") && (
          <Field
            label={`Allow a ${isPipeline(type) ? "connection" : "target"} that is not encrypted`}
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
      </DefinitionForm>
    </div>
  );
}
