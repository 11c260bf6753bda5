// ETL tasks through the official Node client. The arguments are those of node_client.cjs.
const assert = require("node:assert/strict");
const path = require("node:path");
const [modules, url] = process.argv.slice(2);
const raven = require(path.join(modules, "ravendb"));

const create = (Class, fields) => Object.assign(new Class(), fields);
const transforms = (script) => [{ name: "Script Q&A", collections: ["Users"], script }];

async function open(name) {
    const store = new raven.DocumentStore(url, name).initialize();
    await store.maintenance.server.send(new raven.CreateDatabaseOperation({ databaseName: name }));
    return store;
}

async function until(holds) {
    for (const end = Date.now() + 60000; !(await holds()); await new Promise((go) => setTimeout(go, 20))) assert.ok(Date.now() < end);
}

const scenarios = {
    async documents(store) {
        const target = await open(`${store.database}-copy`), send = (operation) => store.maintenance.send(operation);
        const name = async () => (await target.openSession().load("users/1"))?.name;
        const session = store.openSession();
        await session.store({ name: "Ann", "@metadata": { "@collection": "Users" } }, "users/1");
        await session.saveChanges();
        const string = create(raven.RavenConnectionString, { name: "copy", database: target.database, topologyDiscoveryUrls: [url] });
        await send(new raven.PutConnectionStringOperation(string));
        const task = create(raven.RavenEtlConfiguration, { name: "t", connectionStringName: "copy", transforms: transforms("loadToUsers(this)") });
        const added = await send(new raven.AddEtlOperation(task));
        await until(async () => await name() === "Ann");

        task.transforms = transforms("loadToUsers({ name: this.name + '!' })");
        const updated = await send(new raven.UpdateEtlOperation(added.taskId, task));
        assert.ok(updated.taskId > added.taskId);
        await send(new raven.ResetEtlOperation("t", "Script Q&A"));
        await until(async () => await name() === "Ann!");

        const info = () => send(new raven.GetOngoingTaskInfoOperation("t", "RavenEtl"));
        assert.ok((await info()).configuration instanceof raven.RavenEtlConfiguration);
        assert.equal((await info()).destinationDatabase, target.database);
        await send(new raven.ToggleOngoingTaskStateOperation(updated.taskId, "RavenEtl", true));
        await send(new raven.DeleteOngoingTaskOperation(updated.taskId, "RavenEtl"));
        await send(new raven.RemoveConnectionStringOperation(string));   // which is refused while a task uses it
        target.dispose();
    },

    // The database is empty, so no task connects.
    async configurations(store) {
        const script = "loadToUsers(this)", sqlTables = [{ tableName: "Users", documentIdColumn: "Id", insertOnlyMode: false }];
        const sql = { factoryName: "MySql.Data.MySqlClient", connectionString: "hostname=unused;user=root;password=" };
        const kafka = { brokerType: "Kafka", kafkaConnectionSettings: { bootstrapServers: "unused:9092" } };
        const rabbit = { brokerType: "RabbitMq", rabbitMqConnectionSettings: { connectionString: "unused" } };
        for (const [name, kind, string, fields] of [
            ["sql", "Sql", sql, { sqlTables }],
            ["olap", "Olap", { ftpSettings: { url: "unused" } }, {}],
            ["kafka", "Queue", kafka, { brokerType: "Kafka" }],
            ["rabbit", "Queue", rabbit, { brokerType: "RabbitMq" }],
        ]) {
            await store.maintenance.send(new raven.PutConnectionStringOperation(create(raven[`${kind}ConnectionString`], { name, ...string })));
            const Configuration = raven[`${kind}EtlConfiguration`];
            const task = create(Configuration, { connectionStringName: name, transforms: transforms(script), ...fields });
            const { taskId } = await store.maintenance.send(new raven.AddEtlOperation(task));
            const info = await store.maintenance.send(new raven.GetOngoingTaskInfoOperation(taskId, `${kind}Etl`));
            assert.deepEqual([info.taskId, info.taskType, info.taskState], [taskId, `${kind}Etl`, "Enabled"]);
            assert.ok(info.configuration instanceof Configuration && info.configuration.transforms[0] instanceof raven.Transformation);
            assert.equal(info.configuration.transforms[0].script, script);
            for (const field in fields) assert.deepEqual(info.configuration[field], fields[field]);
        }
    },
};

require("./node_scenarios.cjs")(raven, url, scenarios);
