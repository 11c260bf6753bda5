// Client certificates: their rights and their expiry; generate, upload, edit and delete them.
import { useState } from "preact/hooks";
import { dateOf } from "../../format";
import { checkbox } from "../../formValues";
import { Action } from "../../parts/Action";
import { download, Empty, Moment } from "../../parts/basics";
import { DefinitionFields } from "../../parts/DefinitionForm";
import { Dialog } from "../../parts/Dialog";
import { Badge, Loaded } from "../../parts/display";
import type { Values } from "../../parts/Field";
import { List } from "../../parts/List";
import { pathOf, post, useAnswer } from "../../server";
import { caller, may } from "../../session";
import { DAY_MS, expirationOf, type Rights, RightsCell, rightsFields, useRightsOf } from "./rights";

const EXPIRY_WARNING_DAYS = 30;

interface Certificate extends Rights {
  Thumbprint: string;
  NotAfter: string;
}

/** Builds the request that generates a certificate. The response is a ZIP file. */
function generate(rights: Rights, values: Values) {
  const NotAfter = expirationOf(values.days);
  return {
    ...post("admin/certificates", { ...rights, NotAfter, Password: values.Password || null }),
    as: "blob" as const,
  };
}

function RightsDialog({ certificate, onClose }: { certificate: Certificate; onClose: () => void }) {
  const { Name, Thumbprint } = certificate;
  const rightsOf = useRightsOf();
  return (
    <Dialog title={`Edit ${Name}`} onClose={onClose}>
      <DefinitionFields<Rights>
        noun="certificate"
        source={{ kind: "certificate", name: Thumbprint }}
        fields={(rights) => [
          ...rightsFields(rights),
          { name: "Disabled", label: "Disabled", ...checkbox(rights?.Disabled) },
        ]}
        toDefinition={(values, stored) => ({ ...rightsOf(values, stored), Disabled: Boolean(values.Disabled) })}
        call={(rights) => post("admin/certificates/edit", { ...rights, Thumbprint })}
        done="The certificate was saved."
        onDone={onClose}
      />
    </Dialog>
  );
}

function Buttons({ certificate, onEdit }: { certificate: Certificate; onEdit: () => void }) {
  const { Name: name, Thumbprint, SecurityClearance: clearance } = certificate;
  if (clearance === "ClusterNode" || (clearance === "ClusterAdmin" && !may("clusterAdmin"))) return null;
  return (
    <>
      <button type="button" onClick={onEdit}>
        Edit
      </button>
      <Action
        label="Delete"
        kind="danger"
        title={`Delete the certificate ${name}?`}
        typeToConfirm={name}
        done="The certificate was deleted."
        call={{ method: "DELETE", path: pathOf("admin/certificates", { thumbprint: Thumbprint }) }}
      >
        <p>
          All nodes close its connections and refuse it from then on.
          {Thumbprint === caller.value?.Thumbprint && " This browser uses it."}
        </p>
      </Action>
    </>
  );
}

export function Certificates() {
  const answer = useAnswer<{ Results: Certificate[]; LoadedServerCert?: string | null }>({
    path: pathOf("admin/certificates", { metadataOnly: true }),
  });
  const rightsOf = useRightsOf();
  const [edited, setEdited] = useState<Certificate>();
  function expiry({ NotAfter: end }: Certificate) {
    const days = (dateOf(end).getTime() - Date.now()) / DAY_MS;
    return (
      <>
        <Moment utc={end} />{" "}
        {days < EXPIRY_WARNING_DAYS && <Badge text={days < 0 ? "expired" : "expires soon"} isBad />}
      </>
    );
  }
  return (
    <Loaded answer={answer}>
      {({ Results: certificates, LoadedServerCert: own }) =>
        own ? (
          <>
            <div class="bar">
              <Action<Blob>
                label="Generate"
                title="Generate a client certificate"
                kind="primary"
                call={(values) => generate(rightsOf(values), values)}
                done="The certificate was generated. Its key is only in the downloaded file."
                onResult={(archive, { Name }) => download(`${Name.trim()}.zip`, archive)}
                fields={[
                  ...rightsFields(),
                  { name: "days", label: "Valid for, in days", placeholder: "the server's default" },
                  { name: "Password", label: "Password of the PFX file", type: "password" },
                ]}
              />
              <Action
                label="Register"
                title="Register a client certificate"
                done="The certificate was registered."
                fields={[
                  ...rightsFields(),
                  {
                    name: "Certificate",
                    label: "Certificate, as PEM without its key",
                    type: "textarea",
                    required: true,
                  },
                ]}
                call={(values) => ({
                  method: "PUT",
                  path: "admin/certificates",
                  body: { ...rightsOf(values), Certificate: values.Certificate },
                })}
              />
            </div>
            <List
              label="Certificates"
              rows={certificates}
              keyOf={(certificate) => certificate.Thumbprint}
              columns={[
                {
                  title: "Name",
                  kind: "wrap",
                  sort: (row) => row.Name,
                  cell: (row) => (
                    <>
                      {row.Name} {row.Thumbprint === caller.value?.Thumbprint && <Badge text="yours" />}{" "}
                      {row.Disabled && <Badge text="disabled" isBad />}
                      <small>{row.Thumbprint}</small>
                    </>
                  ),
                },
                {
                  title: "Rights",
                  kind: "wrap",
                  cell: (certificate) => <RightsCell rights={certificate} />,
                },
                { title: "Expires", sort: (certificate) => certificate.NotAfter, cell: expiry },
                {
                  title: "Actions",
                  kind: "actions",
                  cell: (certificate) => <Buttons certificate={certificate} onEdit={() => setEdited(certificate)} />,
                },
              ]}
            >
              <Empty title="No client certificate is registered">
                <p>Generate one for each application and person.</p>
              </Empty>
            </List>
            {edited && <RightsDialog certificate={edited} onClose={() => setEdited(undefined)} />}
          </>
        ) : (
          <Empty title="This server does not use certificates">
            <p>
              Everyone who reaches its address may do everything. <code>pynori certificate create</code> creates the
              certificates of a secured server.
            </p>
          </Empty>
        )
      }
    </Loaded>
  );
}
