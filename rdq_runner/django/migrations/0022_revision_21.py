from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0021_revision_20"),)
    operations = (InstallSchema(21),)
