// What programs do with node-redis. "kill" on a line asks for a server that is killed and started again.
const assert = require("assert")
const {createClient} = require("redis")
const stdin = require("readline").createInterface({input: process.stdin})
const restart = () => new Promise((resolve) => { stdin.once("line", resolve); console.log("kill") })

async function main() {
  const c = createClient({socket: {path: process.env.SOCKET}})
  c.on("error", () => {})
  await c.connect()
  await c.set("k", "v")
  assert.equal(await c.get("k"), "v")

  const all = []
  for (let i = 0; i < 5000; i++) all.push(c.incr("count"), c.set("key" + i, i))
  assert.equal((await Promise.all(all))[9998], 5000)
  const keys = new Set()
  for await (const some of c.scanIterator({MATCH: "key*", COUNT: 500})) [some].flat().forEach((key) => keys.add(key))
  assert.equal(keys.size, 5000)
  assert.deepEqual(await c.multi().incr("n").incr("n").exec(), [1, 2])

  const other = c.duplicate()
  other.on("error", () => {})
  await other.connect()
  await other.watch("n")
  await c.incr("n")
  await assert.rejects(other.multi().incr("n").exec(), {name: /WatchError|Error/})
  setTimeout(() => c.rPush("q", "x"), 100)
  assert.equal((await other.blPop("q", 60)).element, "x")

  const sub = c.duplicate()
  sub.on("error", () => {})
  await sub.connect()
  let heard
  await sub.subscribe("c", (message) => heard(message))
  const hear = async (text) => {
    const message = new Promise((resolve) => { heard = resolve })
    while (await c.publish("c", text) === 0); // until it has subscribed again
    assert.equal(await message, text)
  }
  await hear("hi")

  const large = "x".repeat(8 << 20)
  await c.set("large", large)
  assert.equal(await c.get("large"), large)

  await restart()
  assert.equal(await c.incr("count"), 5001)
  assert.equal(await c.get("large"), large)
  await hear("again")
  await Promise.all([c.quit(), other.quit(), sub.quit()])
  stdin.close()
  console.log("done")
}
main()
