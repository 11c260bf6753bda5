// The official Node client over https: node client.cjs NODE_MODULES URL DATABASE PEM AUTHORITY
const fs = require("node:fs");
const [modules, url, database, pem, authority] = process.argv.slice(2);
const { DocumentStore } = require(`${modules}/ravendb`);

class User {}

async function main() {
    const certificates = { type: "pem", certificate: fs.readFileSync(pem), ca: fs.readFileSync(authority) };
    const store = new DocumentStore(url, database, certificates).initialize();
    await store.changes().ensureConnectedNow();
    const watched = store.changes().forDocument("users/0");
    const heard = new Promise(resolve => watched.on("data", resolve));
    await watched.ensureSubscribedNow();
    const bulk = store.bulkInsert();
    for (let number = 0; number < 500; number++) await bulk.store(new User(), `users/${number}`);
    await bulk.finish();
    console.log(`${(await heard).id} ${await store.openSession().query(User).count()}`);
    store.dispose();
}

main();
