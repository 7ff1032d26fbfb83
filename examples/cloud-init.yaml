## template: jinja
#cloud-config
# Sets up srpnode on a new machine with Debian 12 or later. Give this file to your provider as user data.
# The image must have cloud-init, which Google Cloud's Debian lacks: use the Ansible playbook there.
# The public address comes from the metadata key public-ipv4, as on AWS, or else from the interface.
# With a 1:1 NAT and no such key, set public_address yourself.
{% set repository = "https://srpnode.example/apt" %}
{% set public_address = ds.meta_data.public_ipv4 | default("auto", true) %}

write_files:
  - path: /etc/srpnode.toml.d/address.toml
    content: |
      advertise = "{{ public_address }}"

packages: [curl, ufw]

runcmd:
  - curl -fsSLo /etc/apt/keyrings/srpnode.asc {{ repository }}/srpnode.asc
  - echo "deb [signed-by=/etc/apt/keyrings/srpnode.asc] {{ repository }} /" >/etc/apt/sources.list.d/srpnode.list
  - apt-get update
  - apt-get install --yes srpnode
  - ufw allow srpnode
  # Makes `cloud-init status` report an error if the node advertises a private address.
  - curl -sS --fail-with-body 'http://127.0.0.1:9511/readyz?strict'
