<!-- Explore page: runs ad hoc PromQL queries, and browses metrics without PromQL. -->
<script lang="ts">
  import Tabs from '../components/Tabs.svelte';
  import TimePicker from '../components/TimePicker.svelte';
  import { time } from '../time.svelte';
  import Browser from './browse/Browser.svelte';
  import Queries from './Queries.svelte';

  const TABS = [
    { path: '', name: 'Query', content: Queries },
    { path: 'metrics', name: 'Browse metrics', content: Browser },
  ];
</script>

<div class="stack">
  <div class="row spread">
    <h1>Explore</h1>
    <TimePicker />
  </div>
  <Tabs page="explore" label="Ways to query" tabs={TABS} query={time.parameters} />
</div>
