name: Bug report
description: Something fails, or does not behave as the manual says.
labels: [bug]
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the whole error. Remove passwords and private data.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: "`go list -m github.com/fdengine/fullduplex/...` prints the versions of the modules, and each command has `--version`."
      value: |
        Fullduplex:
        Go and operating system:
        Server, and whether it uses Sentinel, Cluster or a proxy:
        Job framework, if any:
    validations:
      required: true
  - type: dropdown
    id: fate
    attributes:
      label: Fate of the error
      description: This is what `fdengine.FateOf(err)` returns. For jobsub, paste its line `account:` above.
      options: [not sent, maybe executed, answered, there was no error, unknown]
    validations:
      required: true
  - type: textarea
    id: program
    attributes:
      label: A small program that shows the problem
      description: Include the client's options. For a command, give its arguments and a few lines of input.
      render: go
    validations:
      required: true
