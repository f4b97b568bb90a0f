// Sends the traces of hotel.mjs to a real gateway, and checks its two incidents in the API and in the commands.
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { BOOKINGS, DEPLOY_S, FAILED_BOOKINGS, ROLLBACK_S, SLOW_S, startHotel, traces } from './hotel.mjs';
import { skip, startGateway } from './incident.mjs';

const BROKEN = 'web and booking fail';
const SLOW = 'web, booking and rooms are slower';

let hotel;
before(async () => (hotel = !skip && (await startHotel())));
after(() => hotel && hotel.stop());

const ago_s = (ms) => ms && Math.round((hotel.now_ms - ms) / 1000);

test('each incident has one entry, with the same times in every range', { skip }, async () => {
  for (const range of ['minutes=15', ...[840, 3_600, 21_600].map((s) => `from_ms=${hotel.now_ms - s * 1000}`)]) {
    const { causes, unexplained } = await hotel.get(`services?${range}`);
    const incidents = causes.map((it) => [it.text, ago_s(it.since_ms), it.until_ms && ago_s(it.until_ms)]);
    const expected = [
      [SLOW, SLOW_S, incidents.find(([text]) => text === SLOW)?.[2]],
      [BROKEN, DEPLOY_S, ROLLBACK_S],
    ];
    assert.deepEqual(incidents.sort(), expected.sort(), range);
    const { requests, lines } = causes.find((it) => it.text === BROKEN);
    assert.equal(requests, FAILED_BOOKINGS, range);
    assert.match(lines[0].text, /of booking to rooms get the status 404/, range);
    assert.equal(lines[1].text, 'rooms 2.1.0 was deployed near the start', range);
    assert.deepEqual(unexplained, [], range);
  }
});

test('the figures cover the minutes that are asked for', { skip }, async () => {
  const failed = async (minutes) => {
    const { services } = await hotel.get(`services?minutes=${minutes}`);
    return services.find((row) => row.name === 'booking').errors;
  };
  assert.deepEqual([await failed(15), await failed(5)], [FAILED_BOOKINGS, 0]);
  assert.match((await hotel.get('services?minutes=16')).error, /minutes must be from 2 to 15/);
});

test('a selection is compared by the same method, and a normal one has no difference', { skip }, async () => {
  const selection = (from_s, to_s, durations) =>
    hotel.get(
      `search/selection?service=booking&from_ms=${hotel.now_ms - from_s * 1000}&` +
        `to_ms=${hotel.now_ms - to_s * 1000}&${durations}`,
    );
  const [slow] = (await selection(120, 60, 'min_ms=256')).differences;
  assert.equal(slow.text, 'booking is slower');
  assert.match(slow.lines[0].text, /to the database hotel with `SELECT \? FROM rooms` takes 5\d ms, normally 1\.\d ms/);

  const normal = await selection(660.25, 600.25, 'max_ms=256');
  assert.deepEqual([normal.selected, normal.differences], [120, []]);
});

test('the commands take a search, name an unknown field, and compare statuses', { skip }, async (t) => {
  const failed = await hotel.run('traces', 'service=booking', 'kind=server', 'status=error');
  assert.equal(failed.out.trimEnd().split('\n').length, FAILED_BOOKINGS);

  // A field is called unknown only if its search finishes at once, which a busy machine manages only for few spans.
  const small = await startGateway();
  t.after(small.stop);
  await small.send('traces', traces(Date.now(), BOOKINGS - 4));
  const { err } = await small.run('traces', 'id=alpenhof');
  assert.match(err, /No span in this time range has the field `id`\. Did you mean: hotel\.id=alpenhof/);
  assert.doesNotMatch((await small.run('traces', 'hotel.id=none')).err, /has the field/);

  const changes = await hotel.run('services', 'rooms', '--changes', '--versions=2.0.0,2.1.0');
  assert.match(changes.out, /- +100\.0 % +new +status +404\n/);
});
