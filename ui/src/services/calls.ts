/** The calls between services, from the OpenTelemetry service graph metrics, and their layout. */
import { Graph, layout } from '@dagrejs/dagre';
import { queryInstant } from '../api/query';
import { parseValue } from '../charts/series';
import { formatDuration, type TimeRange } from '../time.svelte';

export interface Call {
  client: string;
  server: string;
  /** Requests per second. */
  rate: number;
  failedRatio: number;
  meanSeconds?: number;
}

export interface Point {
  x: number;
  y: number;
}

export interface MapLayout {
  width: number;
  height: number;
  services: (Point & { name: string })[];
  edges: { call: Call; points: Point[]; label: Point }[];
}

export const SERVICE_SIZE = { width: 140, height: 36 };
const LABEL_SIZE = { width: 120, height: 16 };
const PREFIX = 'traces_service_graph_request';

/** Returns the calls in a time range, the most frequent first. */
export async function fetchCalls(range: TimeRange): Promise<{ calls: Call[]; warnings: string[] }> {
  const window = formatDuration(Math.max(60, range.end - range.start));
  const rate = (suffix: string) => `sum by (client, server) (rate(${PREFIX}_${suffix}[${window}]))`;
  const mean = `${rate('server_seconds_sum')} / ${rate('server_seconds_count')}`;
  const responses = await Promise.all(
    [`${rate('total')} > 0`, rate('failed_total'), `${mean} or histogram_avg(${rate('server_seconds')})`].map(
      (query) => queryInstant(query, range),
    ),
  );
  const [rates, failures, means] = responses.map(
    ({ data }) =>
      new Map(
        data.result.map(({ metric: { client = 'unknown', server = 'unknown' }, value }) => [
          JSON.stringify([client, server]),
          parseValue(value?.[1] ?? 'NaN'),
        ]),
      ),
  );
  const calls = [...(rates ?? [])].map(([key, rate]): Call => {
    const [client, server] = JSON.parse(key) as [string, string];
    return {
      client,
      server,
      rate,
      failedRatio: (failures?.get(key) ?? 0) / rate,
      meanSeconds: means?.get(key),
    };
  });
  const warnings = [...new Set(responses.flatMap(({ warnings }) => warnings))];
  return { calls: calls.sort((a, b) => b.rate - a.rate), warnings };
}

/** Places callers to the left of the services that they call, as far as cycles allow. */
export function layOut(calls: Call[]): MapLayout {
  const graph = new Graph().setGraph({ rankdir: 'LR', nodesep: 24, ranksep: 24, marginx: 8, marginy: 8 });
  const names = [...new Set(calls.flatMap(({ client, server }) => [client, server]))].sort();
  // The library uses node IDs as object keys, so it does not get label values.
  const idOf = (name: string) => `n${names.indexOf(name)}`;
  for (const name of names) graph.setNode(idOf(name), { ...SERVICE_SIZE });
  for (const { client, server } of calls)
    graph.setEdge(idOf(client), idOf(server), { ...LABEL_SIZE, labelpos: 'c' });
  layout(graph);
  const { width = 0, height = 0 } = graph.graph();
  return {
    width,
    height,
    services: names.map((name) => ({ ...(graph.node(idOf(name)) as Point), name })),
    edges: calls.map((call) => {
      const { points, x, y } = graph.edge(idOf(call.client), idOf(call.server)) as Point & {
        points: Point[];
      };
      return { call, points, label: { x, y } };
    }),
  };
}
