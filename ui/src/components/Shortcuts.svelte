<!-- Dialog that lists the keyboard shortcuts. -->
<script lang="ts">
  import { PAGES } from '../pages';
  import Dialog from './Dialog.svelte';

  let { onclose }: { onclose: () => void } = $props();

  const KEYS: [string, string][] = [
    ['Ctrl K or /', 'Search for pages, dashboards and metrics'],
    ...PAGES.map(({ key, name }): [string, string] => [`g, then ${key}`, name]),
    ['Ctrl Enter', 'Run the query'],
    ['Ctrl Space', 'Show completions'],
    ['Escape', 'Close the dialog'],
    ['?', 'Show keyboard shortcuts'],
  ];
</script>

<Dialog title="Keyboard shortcuts" {onclose}>
  <table>
    <tbody>
      {#each KEYS as [keys, description] (keys)}<tr>
          <td><kbd>{keys}</kbd></td><td>{description}</td>
        </tr>{/each}
    </tbody>
  </table>
</Dialog>

<style>
  kbd {
    font: 12.5px var(--mono);
  }
</style>
