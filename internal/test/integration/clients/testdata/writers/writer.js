// Inserts rows with the manual's recipe; see scripts/drivers.
const { setTimeout } = require('timers/promises')
const [name, url] = process.argv.slice(3)
// RECIPE

async function write(n) {
  const client = await pool.connect()
  try {
    await client.query('BEGIN')
    await client.query('INSERT INTO items (writer, n) VALUES ($1, $2)', [name, n])
    await client.query('COMMIT')
    client.release()
  } catch (error) {
    client.release(error)
    throw error
  }
}

async function main() {
  for (let n = 1; ; n++) {
    console.log(String(await write(n).then(() => n, error => error)))
    await setTimeout(100)
  }
}

main()
