// Data subscriptions through the official Node client. The arguments are those of node_client.cjs.
const assert = require("node:assert/strict");
const path = require("node:path");
const [modules, url] = process.argv.slice(2);
const raven = require(path.join(modules, "ravendb"));

async function save(store, documents) {
    const session = store.openSession();
    for (const [id, document] of Object.entries(documents)) {
        await session.store({ ...document, "@metadata": { "@collection": id.split("/")[0] } }, id);
    }
    await session.saveChanges();
}

// Runs a worker until it ends, and returns the name of its error.
function work(store, options, onBatch) {
    const worker = store.subscriptions.getSubscriptionWorker({ timeToWaitBeforeConnectionRetry: 100, ...options });
    const ended = new Promise((resolve) => worker.on("error", (error) => resolve(error.name))).finally(() => worker.dispose());
    worker.on("batch", (batch, done) => Promise.resolve(onBatch(batch)).then(() => done(), done));
    return ended;
}

const scenarios = {
    async batches(store) {
        await save(store, { "users/1": { age: 1 }, "users/2": { age: 2, name: "Zoë" }, "users/3": { age: 3 } });
        const query = "from users as u where u.age > 1 select { twice: u.age * 2, name: u.name }";
        const options = { subscriptionName: await store.subscriptions.create({ query }), closeWhenNoDocsLeft: true };
        const batches = [];
        const note = (batch) => batches.push(batch.items.map((each) => [each.id, each.result.twice, each.result.name]));
        assert.equal(await work(store, { ...options, maxDocsPerBatch: 1 }, note), "SubscriptionClosedException");
        await save(store, { "users/1": { age: 5 } });
        await work(store, options, note);
        assert.deepEqual(batches, [[["users/2", 4, "Zoë"]], [["users/3", 6, null]], [["users/1", 10, null]]]);
    },

    async includes(store) {
        await save(store, { "cities/1": { name: "Oslo" }, "users/1": { city: "cities/1" } });
        const subscriptionName = await store.subscriptions.create({ query: "from users include city" });
        let found;
        await work(store, { subscriptionName, closeWhenNoDocsLeft: true }, async (batch) => {
            const session = batch.openSession();
            found = [(await session.load("cities/1")).name, session.advanced.numberOfRequests];
        });
        assert.deepEqual(found, ["Oslo", 0]);
    },

    async administration(store) {
        const subscriptionName = await store.subscriptions.create({ name: "all", query: "from users" });
        await save(store, { "users/1": {} });
        let first;
        await new Promise((resolve) => (first = work(store, { subscriptionName }, resolve)));
        assert.equal(await work(store, { subscriptionName }, () => {}), "SubscriptionInUseException");
        await store.subscriptions.dropConnection("all");
        assert.equal(await first, "SubscriptionClosedException");
        await store.subscriptions.update({ name: "all", query: "from cities" });
        await store.subscriptions.disable("all");
        const state = await store.subscriptions.getSubscriptionState("all");
        assert.deepEqual([state.query, state.disabled], ["from cities", true]);
        assert.equal(await work(store, { subscriptionName }, () => {}), "SubscriptionClosedException");
        await store.subscriptions.delete("all");
        assert.deepEqual(await store.subscriptions.getSubscriptions(0, 10), []);
        assert.equal(await work(store, { subscriptionName }, () => {}), "SubscriptionDoesNotExistException");
    },
};

require("./node_scenarios.cjs")(raven, url, scenarios);
