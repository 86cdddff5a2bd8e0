revision: 42
releases:
  - name: v2-beta
    fallback: permissive
    paused: false
    services:
      order:
        tags:
          track: canary
        instances: 0
        usable: 0
        zones: {}
      user-service:
        version: v2-beta
        instances: 2
        usable: 1
        zones:
          az1: 0
          az2: 1
    steps:
      - percent: 0.5
      - percent: 100
    status:
      phase: running
      generation: 0
      percent: 0.5
      step: 1
      summary: ""
      commands: null
      confirmed: false
      edges: null
      missing: null
      analysis: null
      checks: null
      lost_tags: null
      warnings: null
      history: null
  - name: v3
    fallback: strict
    paused: true
    services:
      user-service:
        version: v3
        instances: 0
        usable: 0
        zones: {}
    steps: null
    status:
      phase: idle
      generation: 0
      percent: 0
      step: 0
      summary: ""
      commands: null
      confirmed: false
      edges: null
      missing: null
      analysis: null
      checks: null
      lost_tags: null
      warnings: null
      history: null
