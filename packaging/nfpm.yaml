# Read by .ci/dist, in the directory that holds the built commands.
name: fullduplex
arch: ${GOARCH}
version: ${DEB_VERSION}
version_schema: none
section: net
priority: optional
maintainer: The Fullduplex Authors
homepage: https://github.com/fdengine/fullduplex
license: MIT
description: |-
  Replicated job server, job submitter and Redis proxy
  Contains jobd, jobsub, fdqueue, fdproxy and fleet, and systemd units for jobd and fdproxy.
depends: [passwd]
contents:
  - {src: jobd, dst: /usr/bin/jobd}
  - {src: jobsub, dst: /usr/bin/jobsub}
  - {src: fdqueue, dst: /usr/bin/fdqueue}
  - {src: fdproxy, dst: /usr/bin/fdproxy}
  - {src: fleet, dst: /usr/bin/fleet}
  - {src: packaging/*.service, dst: /usr/lib/systemd/system/}
  - {src: packaging/jobd.default, dst: /etc/default/jobd, type: config}
  - {src: packaging/fdproxy.default, dst: /etc/default/fdproxy, type: config, file_info: {mode: 0600}}
  - {src: LICENSE, dst: /usr/share/doc/fullduplex/copyright}
  - {src: THIRD-PARTY-LICENSES, dst: /usr/share/doc/fullduplex/}
  - {src: "*.md", dst: /usr/share/doc/fullduplex/}
  - {src: docs, dst: /usr/share/doc/fullduplex/docs, type: tree}
  - {src: jobs/README.md, dst: /usr/share/doc/fullduplex/jobs/}
scripts:
  postinstall: packaging/postinst
  preremove: packaging/prerm
  postremove: packaging/postrm
deb:
  compression: gzip
