from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0038_revision_37"),)
    operations = (InstallSchema(38),)
