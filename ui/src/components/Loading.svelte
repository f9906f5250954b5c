<!-- Loading indicator. It appears after a moment, so that fast responses cause no flicker. -->
<script lang="ts">
  let { text = 'Loading' }: { text?: string } = $props();
</script>

<span class="loading quiet" role="status" aria-label={text || 'Loading'}><i></i>{text}</span>

<style>
  .loading {
    display: inline-flex;
    align-items: center;
    gap: 7px;
    animation: appear 0.2s step-end;
  }

  i {
    width: 13px;
    height: 13px;
    border: 2px solid var(--line);
    border-top-color: var(--accent);
    border-radius: 50%;
    animation: turn 0.8s steps(8) infinite;
  }

  @keyframes appear {
    from {
      visibility: hidden;
    }
  }

  @keyframes turn {
    to {
      rotate: 1turn;
    }
  }
</style>
