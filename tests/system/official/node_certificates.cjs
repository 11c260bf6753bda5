// Client certificates through the Node client: node node_certificates.cjs MODULES URL AUTHORITY ADMIN_PFX TENANT_PEM
const assert = require("node:assert/strict");
const { X509Certificate } = require("node:crypto");
const { readFileSync } = require("node:fs");

const [modules, url, ...files] = process.argv.slice(2);
const [ca, adminPfx, tenantPem] = files.map((file) => readFileSync(file));
const raven = require(`${modules}/ravendb`);

const open = (certificate, type = "pem") =>
    new raven.DocumentStore(url, "own", { type, certificate, ca }).initialize();

async function main() {
    const admin = open(adminPfx, "pfx").maintenance.server;
    const made = await admin.send(new raven.CreateClientCertificateOperation("node", {}, "Operator"));
    assert.equal(made.rawData.subarray(0, 2).toString(), "PK");

    const certificate = new X509Certificate(tenantPem);
    const thumbprint = certificate.fingerprint.replaceAll(":", "");
    const encoded = certificate.raw.toString("base64");
    await admin.send(new raven.PutClientCertificateOperation("app", encoded, { own: "Read" }, "ValidUser"));
    const tenant = open(tenantPem);
    const write = async () => {
        const session = tenant.openSession();
        await session.store({ copied: (await session.load("a")).Place }, "by-node");
        await session.saveChanges();
    };
    await assert.rejects(write, { name: "AuthorizationException" });

    const edited = { thumbprint, name: "writer", permissions: { own: "ReadWrite" }, clearance: "ValidUser" };
    await admin.send(new raven.EditClientCertificateOperation(edited));
    const changes = tenant.changes().forDocument("by-node");
    const changed = new Promise((resolve) => changes.on("data", resolve));
    await changes.ensureSubscribedNow();
    await write();
    assert.equal((await changed).id, "by-node");
    tenant.dispose();

    const [listed] = await admin.send(new raven.GetCertificatesMetadataOperation("writer"));
    assert.deepEqual([listed.thumbprint, listed.permissions], [thumbprint, edited.permissions]);
    await admin.send(new raven.DeleteCertificateOperation(thumbprint));
    await assert.rejects(open(tenantPem).openSession().load("a"), { name: "AuthorizationException" });
}

main().then(() => process.exit(0));
