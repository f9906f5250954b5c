<!-- Ring diagram. Each node's arc is proportional to its share of the shards and coloured by zone. -->
<script lang="ts">
  import type { MemberReport, RingReport } from '#api';
  import { colourOf } from '../charts/colours';
  import { membershipOf } from './members';

  let { ring }: { ring: RingReport } = $props();

  const SIZE = 300;
  const RADIUS = 96;
  const GAP_MAX = 0.035;
  /** With more nodes, their labels would overlap. */
  const LABELLED_MAX = 12;

  const zones = $derived([...new Set(ring.members.map(({ zone }) => zone))].sort());
  const arcs = $derived.by(() => {
    const members = ring.members.toSorted((a, b) => a.zone.localeCompare(b.zone) || a.id.localeCompare(b.id));
    // The minimum size keeps nodes without shards visible.
    const least = ring.shards * Math.min(0.08, 1 / members.length);
    const sizes = members.map(({ shardsOwned }) => Math.max(shardsOwned, least));
    const total = sizes.reduce((a, b) => a + b, 0);
    let offset = -Math.PI / 2;
    return members.map((member, index) => {
      const angle = ((sizes[index] ?? 0) / total) * 2 * Math.PI;
      const gap = Math.min(GAP_MAX, angle / 6);
      const [from, to] = [offset + gap, offset + angle - gap];
      offset += angle;
      const middle = (from + to) / 2;
      const isRight = Math.cos(middle) >= 0;
      return {
        member,
        path: members.length === 1 ? circle() : arc(from, to),
        colour: colourOf(zones.indexOf(member.zone)),
        x: SIZE / 2 + (RADIUS + 24) * Math.cos(middle),
        y: SIZE / 2 + (RADIUS + 24) * Math.sin(middle),
        anchor: Math.abs(Math.cos(middle)) < 0.3 ? 'middle' : isRight ? 'start' : 'end',
      };
    });
  });

  const point = (angle: number) =>
    `${SIZE / 2 + RADIUS * Math.cos(angle)} ${SIZE / 2 + RADIUS * Math.sin(angle)}`;
  const arc = (from: number, to: number) =>
    `M ${point(from)} A ${RADIUS} ${RADIUS} 0 ${to - from > Math.PI ? 1 : 0} 1 ${point(to)}`;
  const circle = () =>
    `M ${point(0)} A ${RADIUS} ${RADIUS} 0 1 1 ${point(Math.PI)} A ${RADIUS} ${RADIUS} 0 1 1 ${point(0)}`;
  const isUp = ({ state }: MemberReport) => state === 'alive';
</script>

<svg
  viewBox="-90 0 {SIZE + 180} {SIZE}"
  role="img"
  aria-label="Ring of {ring.members.length} nodes. Details are in the table below."
>
  {#each arcs as { member, path, colour, x, y, anchor } (member.id)}
    <path
      d={path}
      stroke={colour}
      stroke-dasharray={isUp(member) ? undefined : '4 5'}
      opacity={isUp(member) ? 1 : 0.6}
    >
      <title>{member.id}, {member.zone}, {member.state}</title>
    </path>
    {#if arcs.length <= LABELLED_MAX}
      <text {x} {y} text-anchor={anchor}>{member.id}</text>
      <text class="quiet" {x} y={y + 15} text-anchor={anchor}>
        {isUp(member) ? member.zone : member.state}{member.standing === 'draining'
          ? `, ${membershipOf(member)}`
          : ''}
      </text>
    {/if}
  {/each}
  <text class="large" x={SIZE / 2} y={SIZE / 2 + 2} text-anchor="middle">{ring.shards}</text>
  <text class="quiet" x={SIZE / 2} y={SIZE / 2 + 20} text-anchor="middle">
    shards, {ring.replicationFactor}
    {ring.replicationFactor === 1 ? 'replica' : 'replicas'}
  </text>
</svg>

<style>
  svg {
    display: block;
    width: 100%;
    max-height: 320px;
  }
  path {
    fill: none;
    stroke-width: 17;
  }
  text {
    fill: var(--text);
    font-size: 12.5px;
    font-weight: 600;
  }
  text.quiet {
    fill: var(--quiet);
    font-size: 11.5px;
    font-weight: 400;
  }
  text.large {
    font-size: 30px;
  }
</style>
