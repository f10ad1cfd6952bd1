// totals.js FILE: prints the sum of the prices for each shop.
const totals = {};
for (const { price, shop } of JSON.parse(require('fs').readFileSync(process.argv[2], 'utf8'))) {
  totals[shop] = (totals[shop] ?? 0) + price;
}
console.log(JSON.stringify(totals));
